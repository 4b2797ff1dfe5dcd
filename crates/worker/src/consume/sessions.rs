//! The sessions (on RabbitMQ, channels) that deliver tasks. There is only one, until many of its tasks wait for their
//! ETA.
//!
//! For each settled delivery, RabbitMQ searches the unsettled ones of the channel from the oldest on. Behind
//! a million countdowns, that takes so long that no other task gets through. So the waiting tasks keep their
//! channel, and further deliveries use a new one.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_broker::{Event, Inbox, Session};
use futures_util::future::join_all;
use tokio::task::JoinHandle;

use crate::acks::SessionAcks;
use crate::broker::connection::DisconnectReporter;
use crate::request::HeldRequests;

/// How long the broker may take to accept the last acknowledgements, or some more of them.
const END_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of unsettled deliveries of a session above which the next one is opened.
pub(super) const MAX_UNSETTLED: usize = 20_000;

/// The open sessions, oldest first. The last one delivers tasks.
#[derive(Default)]
pub(super) struct Sessions(Mutex<Vec<Open>>);

struct Open {
    session: Arc<dyn Session>,
    acks: Arc<SessionAcks>,
    /// Sends the settlements, and returns whether all have arrived.
    flusher: JoinHandle<bool>,
}

impl Sessions {
    /// Adds the session that delivers tasks from now on.
    pub(super) fn add(
        &self,
        session: Arc<dyn Session>,
        acks: Arc<SessionAcks>,
        reporter: DisconnectReporter,
    ) {
        let (flushed, flushing) = (session.clone(), acks.clone());
        let flusher = tokio::spawn(async move {
            flushing.run(&*flushed).await.map_err(|error| reporter.report(error)).is_ok()
        });
        lock(&self.0).push(Open { session, acks, flusher });
    }

    /// Marks all sessions as lost: the broker delivers their messages again.
    pub(super) fn void(&self) {
        lock(&self.0).iter().for_each(|open| open.acks.void());
    }

    /// Closes earlier sessions without unsettled deliveries.
    pub(super) fn close_settled(&self) {
        let mut sessions = lock(&self.0);
        let earlier = sessions.len().saturating_sub(1);
        for open in sessions.extract_if(..earlier, |open| open.acks.held() == 0) {
            tokio::spawn(async move { open.end().await.close().await });
        }
    }

    /// Sends the settlements of all sessions, and closes them. Unsettled messages are delivered again.
    pub(super) async fn end(&self) {
        let sessions = std::mem::take(&mut *lock(&self.0));
        let ended = join_all(sessions.into_iter().map(Open::end)).await;
        join_all(ended.iter().map(|session| session.close())).await;
    }
}

impl Open {
    /// Sends the last settlements, for as long as the broker makes progress with them. Returns the session for closing.
    async fn end(mut self) -> Arc<dyn Session> {
        self.acks.end();
        let flushed = loop {
            let before = self.session.progress();
            let flushed = tokio::time::timeout(END_TIMEOUT, &mut self.flusher).await;
            if flushed.is_ok() || self.session.progress() == before {
                break flushed;
            }
        };
        if flushed.is_err() {
            tracing::warn!(
                "The broker is not accepting acknowledgements: the unacknowledged tasks will be delivered \
                 again"
            );
            self.flusher.abort();
        }
        // After a loss (`is_void`) or a failed flush, the broker may lack settlements. The transport's next connection
        // takes them over, if it can.
        if self.acks.is_void() || !matches!(flushed, Ok(Ok(true))) {
            self.acks.clone().hand_over(&*self.session);
        }
        self.acks.void();
        self.session
    }
}

/// Watches the events of a replaced session, and reports its loss. If it still delivers, because the worker's queues
/// have changed meanwhile, the messages go back.
pub(super) fn watch(
    mut inbox: Inbox,
    session: Arc<dyn Session>,
    acks: Arc<SessionAcks>,
    reporter: DisconnectReporter,
) {
    tokio::spawn(async move {
        while let Some(event) = inbox.recv().await {
            match event {
                Event::Delivery(delivery) => {
                    drop(acks.deliver(delivery.tag)); // dropping the handle requeues the message
                    let _ = session.unsubscribe(&delivery.queue).await; // a lost session is reported
                }
                Event::Cancelled { .. } => {}
                Event::Lost(error) => return reporter.report(error),
            }
        }
    });
}

/// Notices the loss of a session while the worker drains: the tasks that still run have lost their messages.
pub(super) fn void_when_lost(mut inbox: Inbox, sessions: Arc<Sessions>, requests: Arc<HeldRequests>) {
    tokio::spawn(async move {
        while let Some(event) = inbox.recv().await {
            if let Event::Lost(error) = event {
                requests.disconnected(&error);
                return sessions.void();
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use celeriac_broker::{Error, Prefetch, Settlement, Subscription};
    use tokio::time::{Instant, sleep};

    use super::*;

    const SETTLING: Duration = Duration::from_secs(62);

    /// Its broker is slow to settle, and stops answering after `works_for`.
    struct Slow {
        since: Instant,
        works_for: Duration,
    }

    #[async_trait::async_trait]
    impl Session for Slow {
        async fn subscribe(&self, _: &Subscription) -> Result<(), Error> {
            Ok(())
        }

        async fn unsubscribe(&self, _: &str) -> Result<(), Error> {
            Ok(())
        }

        async fn set_prefetch(&self, _: Prefetch) -> Result<(), Error> {
            Ok(())
        }

        async fn settle(&self, _: &[Settlement]) -> Result<(), Error> {
            sleep(SETTLING).await;
            Ok(())
        }

        fn progress(&self) -> u64 {
            self.since.elapsed().min(self.works_for).as_secs()
        }

        async fn close(&self) {}
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_waits_for_as_long_as_the_broker_makes_progress() {
        for (works_for, waits) in [(SETTLING, SETTLING), (END_TIMEOUT, 2 * END_TIMEOUT)] {
            let since = Instant::now();
            let session = Arc::new(Slow { since, works_for });
            let acks = SessionAcks::new(&*session, Prefetch::Unlimited);
            drop(acks.deliver(1));
            let (flushed, flushing) = (session.clone(), acks.clone());
            let flusher = tokio::spawn(async move { flushing.run(&*flushed).await.is_ok() });
            Open { session, acks, flusher }.end().await;
            assert_eq!(since.elapsed(), waits);
        }
    }
}
