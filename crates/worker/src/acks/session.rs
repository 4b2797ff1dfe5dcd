//! Sends the settlements of a session to the broker, many together in few frames.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use celeriac_broker::Session;
use tokio::sync::Notify;

use super::tags::DeliveryTags;
use crate::base::lock::lock;

/// The longest time that an acknowledgement waits to be sent with others.
const LINGER: Duration = Duration::from_millis(5);

/// The acknowledgements of one session. `acks/handle.rs` registers deliveries.
pub(crate) struct SessionAcks {
    tags: Mutex<DeliveryTags>,
    /// Sends all settlements now.
    flush: Notify,
    /// Sends them within [`LINGER`].
    soon: Notify,
    end: Notify,
    /// Notified after settlements were sent.
    pub(crate) sent: Notify,
    /// The number of settlements that are sent without waiting for others.
    batch: AtomicUsize,
    /// If set, an acknowledged delivery counts for the prefetch limit until its handle is dropped. Notified
    /// when a slot frees after the session closed.
    slots: Option<Arc<Notify>>,
    /// The session is lost: the broker delivers every message again.
    void: AtomicBool,
}

impl SessionAcks {
    /// For a session with at most this many unsettled deliveries (0: no limit).
    pub(crate) fn new(prefetch: usize) -> Arc<Self> {
        Self::with(batch(prefetch), None)
    }

    /// For a session in which running tasks count for the prefetch limit. Settlements are sent at once,
    /// because each one frees a slot. `freed` is notified when a slot frees after the session closed.
    pub(crate) fn keeping_slots(freed: Arc<Notify>) -> Arc<Self> {
        Self::with(1, Some(freed))
    }

    fn with(batch: usize, slots: Option<Arc<Notify>>) -> Arc<Self> {
        Arc::new(SessionAcks {
            tags: Mutex::new(DeliveryTags::new()),
            flush: Notify::new(),
            soon: Notify::new(),
            end: Notify::new(),
            sent: Notify::new(),
            batch: AtomicUsize::new(batch),
            slots,
            void: AtomicBool::new(false),
        })
    }

    pub(super) fn tags(&self) -> MutexGuard<'_, DeliveryTags> {
        lock(&self.tags)
    }

    /// Marks the session as lost.
    pub(crate) fn void(&self) {
        self.void.store(true, Ordering::Relaxed);
    }

    /// Whether the session is lost.
    pub(super) fn is_void(&self) -> bool {
        self.void.load(Ordering::Relaxed)
    }

    /// Whether running tasks count for the prefetch limit until they end.
    pub(crate) fn keeps_slots(&self) -> bool {
        self.slots.is_some()
    }

    /// Whom to notify of a slot that frees after the session was lost.
    pub(super) fn freed_after_loss(&self) -> Option<&Notify> {
        self.slots.as_deref().filter(|_| self.is_void())
    }

    /// Sets the number of unsettled deliveries that the session may have now (0: no limit).
    pub(crate) fn resize(&self, prefetch: usize) {
        if !self.keeps_slots() {
            self.batch.store(batch(prefetch), Ordering::Relaxed);
        }
    }

    /// The number of deliveries that nobody has settled yet.
    pub(crate) fn held(&self) -> usize {
        self.tags().held()
    }

    /// The number of acknowledgements so far.
    pub(crate) fn acked(&self) -> u64 {
        self.tags().acked()
    }

    /// Changes the tags, and has their settlements sent.
    pub(super) fn with_tags(&self, change: impl FnOnce(&mut DeliveryTags)) {
        let pending = {
            let mut tags = self.tags();
            change(&mut tags);
            tags.pending()
        };
        self.changed(pending);
    }

    /// Sends everything now, without waiting for further settlements.
    pub(super) fn flush_now(&self) {
        self.flush.notify_one();
    }

    fn changed(&self, pending: usize) {
        if pending >= self.batch.load(Ordering::Relaxed) {
            self.flush.notify_one();
        } else if pending == 1 {
            self.soon.notify_one();
        }
    }

    /// Sends settlements until [`end`](Self::end) is called. It must not be dropped before: settlements that
    /// are being sent are not among the tags any more.
    ///
    /// # Errors
    /// When the session is lost.
    pub(crate) async fn run(&self, session: &dyn Session) -> Result<(), celeriac_broker::Error> {
        loop {
            let lingered = tokio::select! {
                biased;
                () = self.end.notified() => return self.send(session, 0).await,
                () = self.flush.notified() => false,
                () = self.soon.notified() => {
                    tokio::time::timeout(LINGER, self.flush.notified()).await.is_err()
                }
            };
            let scattered = if lingered { 0 } else { self.batch.load(Ordering::Relaxed).div_ceil(2) };
            self.send(session, scattered).await?;
            if self.tags().pending() > 0 {
                self.soon.notify_one();
            }
        }
    }

    /// Has [`run`](Self::run) send all settlements and return.
    pub(crate) fn end(&self) {
        self.end.notify_one();
    }

    async fn send(&self, session: &dyn Session, scattered: usize) -> Result<(), celeriac_broker::Error> {
        let settlements = self.tags().flush(scattered);
        if settlements.is_empty() {
            return Ok(());
        }
        session.settle(&settlements).await?;
        self.sent.notify_one();
        Ok(())
    }
}

/// An eighth of the prefetch window, or half of a small one: the broker answers each batch with as many
/// deliveries.
fn batch(prefetch: usize) -> usize {
    if prefetch == 0 { 128 } else { (prefetch / 8).max(prefetch.min(8) / 2).clamp(1, 128) }
}

#[cfg(test)]
mod tests {
    use celeriac_broker::Settlement;

    use super::*;

    /// Blocks in each call, like a broker that reads slowly.
    struct Slow {
        settled: Mutex<Vec<Settlement>>,
        entered: Notify,
        go: Notify,
    }

    #[async_trait::async_trait]
    impl Session for Slow {
        async fn subscribe(&self, _: &celeriac_broker::Subscription) -> Result<(), celeriac_broker::Error> {
            Ok(())
        }

        async fn unsubscribe(&self, _: &str) -> Result<(), celeriac_broker::Error> {
            Ok(())
        }

        async fn set_prefetch(&self, _: celeriac_broker::Prefetch) -> Result<(), celeriac_broker::Error> {
            Ok(())
        }

        async fn settle(&self, settlements: &[Settlement]) -> Result<(), celeriac_broker::Error> {
            self.entered.notify_one();
            self.go.notified().await;
            self.settled.lock().unwrap().extend(settlements);
            Ok(())
        }

        async fn close(&self) {}
    }

    #[tokio::test]
    async fn the_end_waits_for_the_current_batch_and_sends_the_rest() {
        let session = Arc::new(Slow { settled: Mutex::default(), entered: Notify::new(), go: Notify::new() });
        let acks = SessionAcks::new(1);
        let mut handles: Vec<_> = (1..=4).map(|tag| acks.deliver(tag)).collect();
        let flusher = tokio::spawn({
            let (acks, session) = (acks.clone(), session.clone());
            async move { acks.run(&*session).await }
        });
        handles[0].refuse(true);
        session.entered.notified().await;
        // While the first is being sent, the others are settled and the end is requested.
        handles[1].refuse(true);
        handles[2].ack();
        handles[3].ack();
        acks.end();
        session.go.notify_one();
        tokio::select! {
            () = session.entered.notified() => session.go.notify_one(),
            () = tokio::time::sleep(Duration::from_secs(10)) => panic!("the rest was not sent"),
        }
        flusher.await.unwrap().unwrap();
        let settled = session.settled.lock().unwrap().clone();
        assert_eq!(settled, [Settlement::Requeue(1), Settlement::Requeue(2), Settlement::AckThrough(4)]);
    }
}
