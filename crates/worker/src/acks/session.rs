//! Sends the settlements of a session to the broker, many together in few frames.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use celeriac_broker::{Claim, Error, ExactPrefetch, Session};
use tokio::sync::{Notify, watch};

use super::limit::Limit;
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
    /// The number of settlements that are sent without waiting for others.
    batch: AtomicUsize,
    limit: watch::Sender<WantedLimit>,
    /// If set, tasks that run after their acknowledgement are counted. Notified when a slot frees after the session closed.
    slots: Option<Arc<Notify>>,
    /// The session is lost: the broker delivers every message again.
    void: AtomicBool,
    claim: OnceLock<Arc<Claim>>,
    may_roll_back: AtomicBool,
}

#[derive(Clone)]
struct WantedLimit {
    limit: Limit,
    is_applied: bool,
}

impl SessionAcks {
    /// For a session that has this limit. With `slots`, it counts running tasks.
    pub(crate) fn new(limit: Limit, slots: Option<Arc<Notify>>) -> Arc<Self> {
        Arc::new(SessionAcks {
            tags: Mutex::new(DeliveryTags::new()),
            flush: Notify::new(),
            soon: Notify::new(),
            end: Notify::new(),
            batch: AtomicUsize::new(limit.batch()),
            limit: watch::Sender::new(WantedLimit { limit, is_applied: true }),
            slots,
            void: AtomicBool::new(false),
            claim: OnceLock::new(),
            may_roll_back: AtomicBool::new(false),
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
    pub(crate) fn is_void(&self) -> bool {
        self.void.load(Ordering::Relaxed)
    }

    /// Whether the broker may have given a delivery to others, although no loss is reported yet.
    pub(super) fn has_lapsed(&self, tag: u64) -> bool {
        self.claim.get().is_some_and(|claim| !claim.covers(tag))
    }

    /// Whether the broker has confirmed the session's claim recently.
    pub(crate) fn has_claim(&self) -> bool {
        self.claim.get().is_none_or(|claim| claim.holds())
    }

    /// See [`Session::may_roll_back`].
    pub(super) fn may_roll_back(&self) -> bool {
        self.may_roll_back.load(Ordering::Relaxed)
    }

    /// Hands the deliveries of a lost session to its transport, which settles them as their tasks end.
    pub(crate) fn hand_over(self: Arc<Self>, session: &dyn Session) {
        session.hand_over(Arc::new(move || self.tags().unsettled()));
    }

    /// Whether tasks that run after their acknowledgement are counted.
    pub(crate) fn counts_running(&self) -> bool {
        self.slots.is_some()
    }

    /// Whom to notify of a slot that frees after the session was lost.
    pub(super) fn freed_after_loss(&self) -> Option<&Notify> {
        self.slots.as_deref().filter(|_| self.is_void())
    }

    /// Has the session get this limit before the next settlements.
    pub(crate) fn set_limit(&self, limit: Limit) {
        if self.limit.borrow().limit != limit {
            self.batch.store(limit.batch(), Ordering::Relaxed);
            self.limit.send_replace(WantedLimit { limit, is_applied: false });
            self.flush_now();
        }
    }

    /// Waits until the session has the last limit.
    pub(crate) async fn limit_is_applied(&self) {
        let _ = self.limit.subscribe().wait_for(|wanted| wanted.is_applied).await;
    }

    /// The number of deliveries that nobody has settled yet.
    pub(crate) fn held(&self) -> usize {
        self.tags().held()
    }

    /// The number of tasks that are acknowledged and have not ended, if they are counted.
    pub(crate) fn running(&self) -> usize {
        self.tags().running
    }

    /// Sends what `settle` settles together: a broker keeps the order of requeued messages only then.
    pub(crate) fn gather(&self, settle: impl FnOnce()) {
        self.tags().is_gathering = true;
        settle();
        self.tags().is_gathering = false;
        self.flush_now();
    }

    /// Changes the tags, and has their settlements sent.
    pub(super) fn with_tags(&self, change: impl FnOnce(&mut DeliveryTags)) {
        let pending = {
            let mut tags = self.tags();
            change(&mut tags);
            tags.pending()
        };
        // Under an exact limit, the end of a task makes room without a settlement.
        if pending.max(1) >= self.batch.load(Ordering::Relaxed) {
            self.flush.notify_one();
        } else if pending == 1 {
            self.soon.notify_one();
        }
    }

    /// Sends everything now, without waiting for further settlements.
    pub(crate) fn flush_now(&self) {
        self.flush.notify_one();
    }

    /// Takes a session's claim and gives it its exact limit, if it has these, before it subscribes.
    ///
    /// # Errors
    /// When the session is lost.
    pub(crate) async fn begin(&self, session: &dyn Session) -> Result<(), Error> {
        self.may_roll_back.store(session.may_roll_back(), Ordering::Relaxed);
        if let Some(claim) = session.claim() {
            self.claim.get_or_init(|| claim);
        }
        self.flush_now();
        self.send(session, 0, &mut None).await
    }

    /// Sends settlements until [`end`](Self::end) is called. It must not be dropped before: settlements that
    /// are being sent are not among the tags any more.
    ///
    /// # Errors
    /// When the session is lost.
    pub(crate) async fn run(&self, session: &dyn Session) -> Result<(), Error> {
        let mut sent = None;
        loop {
            let lingered = tokio::select! {
                biased;
                () = self.end.notified() => return self.send(session, 0, &mut sent).await,
                () = self.flush.notified() => false,
                () = self.soon.notified() => {
                    tokio::time::timeout(LINGER, self.flush.notified()).await.is_err()
                }
            };
            let scattered = if lingered { 0 } else { self.batch.load(Ordering::Relaxed).div_ceil(2) };
            self.send(session, scattered, &mut sent).await?;
            if self.tags().pending() > 0 {
                self.soon.notify_one();
            }
        }
    }

    /// Has [`run`](Self::run) send all settlements and return.
    pub(crate) fn end(&self) {
        self.end.notify_one();
    }

    /// `sent` is the last exact limit, with the number of deliveries at that time.
    async fn send(
        &self,
        session: &dyn Session,
        scattered: usize,
        sent: &mut Option<(ExactPrefetch, u64)>,
    ) -> Result<(), Error> {
        let WantedLimit { limit, is_applied } = self.limit.borrow().clone();
        match &limit {
            Limit::Count(prefetch, _) => {
                if !is_applied {
                    session.set_prefetch(*prefetch).await?;
                    *sent = None;
                }
                let settlements = self.tags().flush(scattered);
                if !settlements.is_empty() {
                    session.settle(&settlements).await?;
                }
            }
            Limit::Exact(places) => {
                let (settlements, now) = {
                    let mut tags = self.tags();
                    (tags.flush(0), (places.left_by(&tags), tags.delivered()))
                };
                if !settlements.is_empty() || sent.as_ref() != Some(&now) {
                    session.settle_exactly(&settlements, &sent.insert(now).0).await?;
                }
            }
        }
        if !is_applied {
            self.limit.send_modify(|wanted| wanted.is_applied = wanted.limit == limit);
        }
        Ok(())
    }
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
        let acks = SessionAcks::new(Limit::Count(celeriac_broker::Prefetch::Session(1), 1), None);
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
            () = tokio::time::sleep(Duration::from_secs(60)) => panic!("the rest was not sent"),
        }
        flusher.await.unwrap().unwrap();
        let settled = session.settled.lock().unwrap().clone();
        assert_eq!(settled, [Settlement::Requeue(1), Settlement::Requeue(2), Settlement::AckThrough(4)]);
    }
}
