//! Sends calls in the transaction of their caller.

use std::time::Duration;

use celeriac_broker::transaction::{CallerTransaction, JoinError};
use celeriac_broker::{Address, Error};
use celeriac_protocol::{Map, Message};
use futures_util::future::join_all;
use tokio::time::timeout;

use super::Producer;
use crate::error::SendError;
use crate::observe::spans::OptionalSpan;
use crate::publish::call::Call;
use crate::publish::route::{Route, publish_backoff};
use crate::publish::{sends, sent_event};
use crate::task::Failure;

/// How long a call waits for its events, which would be lost if the program ended.
const EVENT_WAIT: Duration = Duration::from_millis(50);

impl Producer {
    /// Whether it belongs to a program's test.
    #[doc(hidden)]
    pub fn is_for_tests(&self) -> bool {
        self.testing.is_some()
    }

    /// Stores all of these calls in a transaction, or none. Their declarations and events do not join it.
    ///
    /// # Errors
    /// [`SendError::Encode`], and those of the transaction.
    #[doc(hidden)]
    pub async fn send_in<E>(
        &self,
        transaction: &mut dyn CallerTransaction,
        calls: Vec<(String, Call)>,
    ) -> Result<(), E>
    where
        E: std::error::Error + From<SendError> + From<JoinError> + 'static,
    {
        let (mut routes, mut messages, mut events, mut spans) = (vec![], vec![], vec![], vec![]);
        for (id, call) in calls {
            let (mut task, route) = self.message(id, call)?;
            events.push(self.sent_event(&task, &route.address));
            spans.push(OptionalSpan::sending(&mut task, &route.address));
            messages.push((route.address.clone(), task.into_message()));
            routes.push(route);
        }
        sends::add();
        if let Err(error) = self.publish_in(transaction, &routes, &messages).await.map_err(E::from) {
            let failure = Failure::from_error(&error);
            spans.iter().for_each(|span| span.record(|span| span.set_failure(&failure)));
            return Err(error);
        }
        self.announce_soon(events.into_iter().flatten().collect()).await;
        Ok(())
    }

    /// Callers that waited for their events could hold all connections of a pooler, so that none is sent.
    async fn announce_soon(&self, events: Vec<Map>) {
        let Some(settings) = self.settings.sent_events.clone() else { return };
        let (publisher, origin, clock) =
            (self.control_publisher().clone(), self.settings.origin.clone(), self.clock.clone());
        let sending = tokio::spawn(async move {
            let publish = |fields| sent_event::publish(&publisher, &settings, &origin, &clock, fields);
            join_all(Vec::from_iter(events.into_iter().map(publish))).await;
        });
        let _ = timeout(EVENT_WAIT, sending).await; // it goes on alone
    }

    /// The broker's own connection fails only before anything is stored, so another attempt leaves no second copy.
    async fn publish_in(
        &self,
        transaction: &mut dyn CallerTransaction,
        routes: &[Route],
        messages: &[(Address, Message)],
    ) -> Result<(), JoinError> {
        let (mut backoff, mut tries) = (publish_backoff(), 0);
        loop {
            match self.attempt_in(transaction, routes, messages).await {
                Err(JoinError::Broker(error))
                    if error.is_recoverable() && tries < self.settings.max_retries =>
                {
                    tracing::debug!("cannot send yet: {error}");
                    tries += 1;
                    tokio::time::sleep(backoff.next()).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn attempt_in(
        &self,
        transaction: &mut dyn CallerTransaction,
        routes: &[Route],
        messages: &[(Address, Message)],
    ) -> Result<(), JoinError> {
        for route in routes {
            if let Some(queue) = &route.queue {
                self.publisher.declare(queue).await?;
            }
        }
        let connection = self.publisher.connection().await?;
        let published = connection.publish_in(transaction, messages).await;
        if let Err(JoinError::Broker(error)) = &published {
            self.publisher.notice(&connection, &Err::<(), Error>(error.clone())).await;
        }
        published
    }
}
