//! Sends calls in the transaction of their caller.

use std::time::Duration;

use celeriac_broker::commit::Batch;
use celeriac_broker::transaction::{CallerTransaction, JoinError, Joining};
use celeriac_protocol::Map;
use futures_util::future::join_all;
use tokio::time::timeout;

use super::deliver::publish_backoff;
use super::{Producer, Sender};
use crate::error::SendError;
use crate::observe::spans::OptionalSpan;
use crate::publish::call::Call;
use crate::publish::{sends, sent_event};
use crate::task::Failure;

/// How long a call waits for the declarations of its queues, and for its `task-sent` events. Both run in the
/// background, and would be lost if the program ended at once.
const MAX_WAIT: Duration = Duration::from_millis(50);

impl Producer {
    /// Stores all of these calls and writes in the caller's database transaction, or none. Declarations and events happen outside
    /// it.
    ///
    /// # Errors
    /// [`SendError::Encode`], and those of the transaction.
    pub async fn send_in<E>(
        &self,
        transaction: &mut dyn CallerTransaction,
        calls: Vec<(String, Call)>,
        writes: &Batch,
    ) -> Result<(), E>
    where
        E: std::error::Error + From<SendError> + From<JoinError> + 'static,
    {
        let (mut tasks, mut events, mut spans) = (vec![], vec![], vec![]);
        for (id, call) in calls {
            let (mut task, route) = self.message(id, call, Sender::Caller)?;
            events.push(self.sent_event(&task, &route.address));
            spans.push(OptionalSpan::sending(&mut task, &route.address));
            let (address, declared) = (route.address, route.queue);
            tasks.push(Joining { address, message: task.into_message(), declared });
        }
        sends::add(); // tells the running tasks that they may have sent a message
        self.declare_soon(&tasks).await;
        if let Err(error) = self.publish_in(transaction, &tasks, writes).await.map_err(E::from) {
            let failure = Failure::from_error(&error);
            spans.iter().for_each(|span| span.record(|span| span.set_failure(&failure)));
            return Err(error);
        }
        self.announce_soon(events.into_iter().flatten().collect()).await;
        Ok(())
    }

    /// Sends the events in the background. They need a second connection, and callers that wait in their transactions
    /// may hold all connections of a pooler such as PgBouncer.
    async fn announce_soon(&self, events: Vec<Map>) {
        let Some(settings) = self.settings.sent_events.clone() else { return };
        let (publisher, origin, clock) =
            (self.control_publisher().clone(), self.settings.origin.clone(), self.clock.clone());
        let sending = tokio::spawn(async move {
            let publish = |fields| sent_event::publish(&publisher, &settings, &origin, &clock, fields);
            join_all(Vec::from_iter(events.into_iter().map(publish))).await;
        });
        let _ = timeout(MAX_WAIT, sending).await; // it goes on alone
    }

    /// Declares the queues in the background, for the same reason. The tasks do not depend on it: they carry their queues.
    async fn declare_soon(&self, tasks: &[Joining]) {
        let (publisher, wanted) =
            (self.publisher.clone(), Vec::from_iter(tasks.iter().map(|task| task.declared.clone())));
        let declaring = tokio::spawn(async move {
            let mut outcome = publisher.connection().await.map(drop);
            for topology in wanted.iter().flatten() {
                outcome = if outcome.is_ok() { publisher.declare(topology).await } else { outcome };
            }
            outcome.inspect_err(|error| {
                tracing::warn!("Cannot declare the queue of a task in a transaction: {error}")
            })
        });
        let _ = timeout(MAX_WAIT, declaring).await; // it goes on alone
    }

    /// Stores the tasks, with retries. `JoinError::Broker` comes from the broker's own connection, not the caller's,
    /// and only before anything is stored. So another attempt leaves no second copy.
    async fn publish_in(
        &self,
        transaction: &mut dyn CallerTransaction,
        tasks: &[Joining],
        writes: &Batch,
    ) -> Result<(), JoinError> {
        let (mut backoff, mut tries) = (publish_backoff(), 0);
        loop {
            match self.publisher.transport().publish_in(transaction, tasks, writes).await {
                Err(JoinError::Broker(error))
                    if error.is_recoverable() && tries < self.settings.max_retries =>
                {
                    tracing::debug!("cannot send yet: {error}");
                    tries += 1;
                    tokio::time::sleep(backoff.pause()).await;
                }
                outcome => return outcome,
            }
        }
    }
}
