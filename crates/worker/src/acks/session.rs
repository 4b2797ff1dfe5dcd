//! Sends the settlements of a session to the broker, many together in few frames.
//!
//! A *flush* takes the waiting settlements from the [`DeliveryTags`] and sends them. It comes when a batch is full, when a task
//! asks for it, or after [`LINGER`]. Flushes are numbered, so that a task can see whether its own has left.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use celeriac_broker::commit::Commits;
use celeriac_broker::lock::lock;
use celeriac_broker::{Claim, Error, Prefetch, Session};
use futures_util::future::{maybe_done, poll_immediate};
use tokio::sync::{Notify, watch};

use super::tags::{DeliveryTags, Owed};

/// The longest time that an acknowledgement waits to be sent with others.
const LINGER: Duration = Duration::from_millis(5);
/// The longest time that a task waits for its acknowledgement to leave.
pub(super) const SEND_TIMEOUT: Duration = Duration::from_secs(1);

/// How far an acknowledgement has come on its way to the broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Transit {
    /// It waits in this worker, or its connection is lost.
    Unsent,
    /// The transport has it, and may still be busy with an earlier request.
    Sent,
    /// A kill of this worker does not undo it.
    Safe,
}

/// The prefetch limit of the session. A change is sent with the next flush.
#[derive(Default)]
struct Limit {
    wanted: Option<Prefetch>,
    /// Whether the broker has yet to get it.
    is_new: bool,
}

/// The acknowledgements of one session. `acks/handle.rs` registers deliveries.
#[derive(Default)]
pub(crate) struct SessionAcks {
    tags: Mutex<DeliveryTags>,
    /// Makes [`run`](Self::run) flush now.
    flush: Notify,
    /// Makes it flush within [`LINGER`].
    soon: Notify,
    end: Notify,
    /// So many waiting settlements cause a flush at once.
    batch: AtomicUsize,
    limit: Mutex<Limit>,
    /// The number of the last flush that was passed to the transport.
    sent: watch::Sender<u64>,
    /// The number of the last flush that the transport has carried out.
    settled: AtomicU64,
    /// The session is lost: the broker delivers every message again.
    void: AtomicBool,
    /// Until when the deliveries are this worker's for certain. `None` where they stay so while the session lasts.
    claim: Option<Arc<Claim>>,
    /// Whether a restart or a failover may undo what the broker has confirmed.
    pub(super) may_roll_back: bool,
    /// Set if the broker's database can have the results too.
    pub(crate) commits: Option<Arc<dyn Commits>>,
}

impl SessionAcks {
    pub(crate) fn new(session: &dyn Session, limit: Prefetch) -> Arc<Self> {
        Arc::new(SessionAcks {
            limit: Mutex::new(Limit { wanted: Some(limit), is_new: false }),
            claim: session.claim(),
            may_roll_back: session.leases().is_some_and(|leases| leases.may_roll_back()),
            commits: session.leases().and_then(|leases| leases.commits()),
            ..SessionAcks::default()
        })
    }

    pub(super) fn tags(&self) -> MutexGuard<'_, DeliveryTags> {
        lock(&self.tags)
    }

    pub(crate) fn void(&self) {
        self.void.store(true, Ordering::Relaxed);
        // Wakes the tasks that wait in `until_sent`.
        self.sent.send_modify(|_| {});
    }

    pub(crate) fn is_void(&self) -> bool {
        self.void.load(Ordering::Relaxed)
    }

    /// Whether the broker may have given a delivery to others, although no loss is reported yet.
    pub(super) fn has_lapsed(&self, tag: u64) -> bool {
        self.claim.as_ref().is_some_and(|claim| !claim.covers(tag))
    }

    /// Whether the broker has confirmed the session's claim recently.
    pub(crate) fn has_claim(&self) -> bool {
        self.claim.as_ref().is_none_or(|claim| claim.holds())
    }

    /// Hands the deliveries of a lost session to its transport, which settles them as their tasks end.
    pub(crate) fn hand_over(self: Arc<Self>, session: &dyn Session) {
        if let Some(leases) = session.leases() {
            leases.hand_over(Arc::new(move || self.tags().unsettled()));
        }
    }

    /// Sets the prefetch limit, and how many settlements make a batch. The limit is sent together with the next
    /// settlements, which would otherwise make room for deliveries under the old one.
    pub(crate) fn set_limit(&self, prefetch: Prefetch, batch: usize) {
        self.batch.store(batch, Ordering::Relaxed);
        let mut limit = lock(&self.limit);
        limit.is_new |= limit.wanted.replace(prefetch) != Some(prefetch);
        self.flush_now();
    }

    /// The number of deliveries that nobody has settled yet.
    pub(crate) fn held(&self) -> usize {
        self.tags().held()
    }

    /// The most important kind of settlement that the broker has yet to get.
    pub(crate) fn owed(&self) -> Owed {
        self.tags().owed_after(self.settled.load(Ordering::Relaxed))
    }

    /// Sends all settlements that the closure makes in one flush: only then does a broker keep the order of requeued
    /// messages.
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
        if pending >= self.batch.load(Ordering::Relaxed) {
            self.flush.notify_one();
        } else if pending == 1 {
            self.soon.notify_one();
        }
    }

    /// Sends everything now, without waiting for further settlements.
    pub(crate) fn flush_now(&self) {
        self.flush.notify_one();
    }

    /// Sends everything now, and waits until it has left.
    pub(super) async fn until_sent(self: Arc<Self>) {
        let before = {
            let mut tags = self.tags();
            tags.is_urgent = true; // the next flush holds nothing back
            tags.flushes
        };
        self.flush_now();
        let mut sent = self.sent.subscribe();
        let _ =
            tokio::time::timeout(SEND_TIMEOUT, sent.wait_for(|sent| *sent > before || self.is_void())).await;
    }

    pub(super) fn transit(&self, tag: u64) -> Transit {
        match self.tags().flush_of(tag) {
            _ if self.is_void() || self.has_lapsed(tag) => Transit::Unsent,
            flush if flush <= self.settled.load(Ordering::Relaxed) => Transit::Safe,
            flush if flush <= *self.sent.borrow() => Transit::Sent,
            _ => Transit::Unsent,
        }
    }

    /// Sends settlements until [`end`](Self::end) is called. It must not be dropped before: settlements that
    /// are being sent are not among the tags any more.
    ///
    /// # Errors
    /// When the session is lost.
    pub(crate) async fn run(&self, session: &dyn Session) -> Result<(), Error> {
        loop {
            let lingered = tokio::select! {
                biased;
                () = self.end.notified() => return self.send(session, 0).await,
                () = self.flush.notified() => false,
                () = self.soon.notified() => {
                    tokio::time::timeout(LINGER, self.flush.notified()).await.is_err()
                }
            };
            // Acknowledgements that need a frame each wait for half a batch, but not after `LINGER` has passed.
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

    /// Makes one flush: sends a changed limit and the settlements. Acknowledgements that need a frame each wait for a
    /// later flush while they are fewer than `scattered`, so 0 sends all.
    pub(crate) async fn send(&self, session: &dyn Session, scattered: usize) -> Result<(), Error> {
        let (settlements, failed, number) = {
            let mut tags = self.tags();
            (tags.flush(scattered), std::mem::take(&mut tags.failed), tags.flushes)
        };
        // `failed` has the requeued tags of failed tasks, which count towards RabbitMQ's delivery limit.
        if let Some(credit) = session.credit().filter(|_| !failed.is_empty()) {
            credit.mark_failed(&failed);
        }
        let limit = {
            let mut limit = lock(&self.limit);
            limit.wanted.filter(|_| std::mem::take(&mut limit.is_new))
        };
        let sending = async {
            match limit {
                Some(limit) => session.settle_within(&settlements, limit).await,
                None if settlements.is_empty() => Ok(()),
                None => session.settle(&settlements).await,
            }
        };
        let mut sending = std::pin::pin!(maybe_done(sending));
        // Tasks in `until_sent` do not wait for the broker's answer. So the request is only started here, the yield
        // lets the transport write it, and then these tasks are woken.
        if session.settles_without_round_trip() {
            (&mut sending).await;
        } else {
            poll_immediate(&mut sending).await;
        }
        if self.sent.receiver_count() > 0 {
            tokio::task::yield_now().await;
        }
        // The number is always stored, but a notification is sent only if a task waits for it.
        self.sent.send_if_modified(|sent| {
            *sent = number;
            self.sent.receiver_count() > 0
        });
        (&mut sending).await;
        sending.take_output().unwrap_or(Ok(()))?;
        self.settled.store(number, Ordering::Relaxed);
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
        let acks = SessionAcks::new(&*session, Prefetch::Session(1));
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
