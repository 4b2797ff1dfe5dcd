//! The right to settle one delivery, whether it has come from the broker or from the limit store.
//!
//! The handle also carries the task's [`Ticket`], its state in the dispatch machine. So it sends that machine a
//! [`Report`] when the message is settled, and when the task leaves its slot or ends.

use std::sync::Arc;

use celeriac_broker::commit::{Commits, HeldEntry};
use futures_util::FutureExt;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::acknowledgement::Acknowledgement;
use super::probe::AckProbe;
use super::reports::Reports;
use super::rerun::RerunReason;
use super::session::{SEND_TIMEOUT, SessionAcks};
use super::tags::DeliveryTags;
use super::withheld::Withheld;
use crate::dispatch::{Report, Ticket};

/// The right to settle one delivery once. If it is dropped before that, the delivery goes back to its queue.
pub(crate) struct AckHandle {
    kind: Kind,
    pub ticket: Ticket,
    /// The way to the dispatch machine, until a report without a `next` state tells it to stop counting the task.
    reports: Option<Arc<Reports>>,
    /// Closes when the acknowledgement is no longer [`Withheld`], that is, kept back until recovery has recorded the
    /// task.
    released: Option<watch::Receiver<()>>,
    /// The name of its queue, once its task has left its slot.
    queue: Option<Arc<str>>,
}

enum Kind {
    Session(Tagged),
    Store(Box<dyn Receipt>),
    /// The task runs from memory: its session is lost, and the broker may not have its message any more.
    Detached,
}

/// Settles a message from the limit store. The methods match those of [`AckHandle`].
pub(crate) trait Receipt: Send + Sync {
    fn ack(&mut self);
    fn refuse(&mut self, requeue: bool);
    fn is_void(&self) -> bool;
    /// Sends its settlement at once. The channel closes when that has left.
    fn send(&self) -> oneshot::Receiver<()>;
    fn probe(&self) -> AckProbe;
    /// Returns a guard that keeps the task's permit, even after this receipt is dropped.
    fn keep(&self) -> Arc<dyn Send + Sync>;
    fn entry(&self) -> Option<Arc<HeldEntry>>;
}

/// Keeps an acknowledged task counted in the dispatch machine. Dropping this reports the task's end.
pub(crate) struct Place(Arc<Reports>, Ticket);

/// A delivery from the broker, known by its delivery tag.
struct Tagged {
    acks: Arc<SessionAcks>,
    tag: u64,
    is_settled: bool,
    /// Why the task must run again if the acknowledgement does not reach the broker.
    rerun_reason: Option<RerunReason>,
}

impl SessionAcks {
    pub(crate) fn deliver(self: &Arc<Self>, tag: u64) -> AckHandle {
        self.tags().deliver(tag);
        AckHandle::new(Kind::Session(Tagged {
            acks: self.clone(),
            tag,
            is_settled: false,
            rerun_reason: None,
        }))
    }
}

impl AckHandle {
    pub(crate) fn of(receipt: impl Receipt + 'static) -> Self {
        AckHandle::new(Kind::Store(Box::new(receipt)))
    }

    /// A handle whose settlement goes nowhere.
    pub(crate) fn detached() -> Self {
        AckHandle::new(Kind::Detached)
    }

    pub(crate) fn is_detached(&self) -> bool {
        matches!(self.kind, Kind::Detached)
    }

    fn new(kind: Kind) -> Self {
        AckHandle { kind, ticket: Ticket::default(), reports: None, released: None, queue: None }
    }

    /// Reports its settlement and its end to the dispatch machine from now on.
    pub(crate) fn track(&mut self, ticket: Ticket, reports: &Arc<Reports>) {
        (self.ticket, self.reports) = (ticket, Some(reports.clone()));
    }

    /// Splits off the report of the task's end, so that it can be sent before this handle is dropped. Returns `None`
    /// until the message is settled.
    pub(crate) fn take_place(&mut self) -> Option<Place> {
        self.reports.take_if(|_| self.ticket.is_settled()).map(|reports| Place(reports, self.ticket))
    }

    fn session(&self) -> Option<&Arc<SessionAcks>> {
        if let Kind::Session(tagged) = &self.kind { Some(&tagged.acks) } else { None }
    }

    pub(crate) fn is_from_broker(&self) -> bool {
        matches!(self.kind, Kind::Session(_))
    }

    pub(crate) fn tag(&self) -> Option<u64> {
        if let Kind::Session(tagged) = &self.kind { Some(tagged.tag) } else { None }
    }

    pub(crate) fn commits(&self) -> Option<Arc<dyn Commits>> {
        self.session()?.commits.clone()
    }

    pub(crate) fn entry(&self) -> Option<Arc<HeldEntry>> {
        if let Kind::Store(receipt) = &self.kind { receipt.entry() } else { None }
    }

    /// See [`Receipt::keep`].
    pub(crate) fn keep(&self) -> Option<Arc<dyn Send + Sync>> {
        if let Kind::Store(receipt) = &self.kind { Some(receipt.keep()) } else { None }
    }

    /// Whether the session is lost: the broker delivers the message again, whatever is settled here.
    pub(crate) fn is_void(&self) -> bool {
        match &self.kind {
            Kind::Session(tagged) => !tagged.is_settled && tagged.acks.is_void(),
            Kind::Store(receipt) => receipt.is_void(),
            Kind::Detached => false,
        }
    }

    /// Whether the message is this worker's for certain. After a *lapse*, the broker may have given it to others,
    /// although no loss of the session is reported yet.
    pub(crate) fn is_claimed(&self) -> bool {
        let has_lapsed =
            matches!(&self.kind, Kind::Session(Tagged { acks, tag, .. }) if acks.has_lapsed(*tag));
        !has_lapsed && !self.is_void()
    }

    /// Whether its broker may lose what it has confirmed.
    pub(crate) fn may_roll_back(&self) -> bool {
        self.session().is_some_and(|acks| acks.may_roll_back)
    }

    /// Marks the coming acknowledgement as that of a task which still runs, so it is unknown whether a redelivery may
    /// be skipped. The caller decides that at the task's end, by [`Acknowledgement::conclude`].
    pub(crate) fn leave_open(&mut self) -> Acknowledgement {
        if let Kind::Session(tagged) = &mut self.kind {
            tagged.rerun_reason = Some(RerunReason::Running);
        }
        Acknowledgement {
            delivery: self.session().cloned().zip(self.tag()),
            was_void: self.is_void() || self.is_detached(),
        }
    }

    pub(crate) fn ack(&mut self) {
        match &mut self.kind {
            Kind::Session(tagged) => tagged.settle(|tags, tagged| tags.ack(tagged.tag, tagged.rerun_reason)),
            Kind::Store(receipt) => receipt.ack(),
            Kind::Detached => {}
        }
        self.report_settlement();
    }

    /// Acknowledges the delivery at once: what follows may take long or crash the process.
    pub(crate) fn ack_now(&mut self) {
        self.ack();
        self.session().inspect(|acks| acks.flush_now());
    }

    /// Delays the coming acknowledgement until the returned guard is dropped.
    pub(crate) fn withhold(&mut self) -> Withheld {
        let (withheld, released) = Withheld::new(self.session().cloned().zip(self.tag()));
        self.released = Some(released);
        withheld
    }

    /// Waits until its settlement has been sent, for at most [`SEND_TIMEOUT`] after it is no longer withheld.
    pub(crate) fn until_sent(&self) -> impl Future<Output = ()> + use<> {
        let released = self.released.clone();
        let sent = match &self.kind {
            Kind::Session(tagged) => tagged.acks.clone().until_sent().left_future(),
            Kind::Store(receipt) => {
                timeout(SEND_TIMEOUT, receipt.send()).map(drop).left_future().right_future()
            }
            Kind::Detached => std::future::ready(()).right_future().right_future(),
        };
        async move {
            if let Some(mut released) = released {
                let _ = released.changed().await;
            }
            sent.await;
        }
    }

    /// Returns a probe that tells how far the acknowledgement has come. A detached handle has none.
    pub(crate) fn probe(&self) -> Option<AckProbe> {
        match &self.kind {
            Kind::Session(tagged) => Some(AckProbe::Session(tagged.acks.clone(), tagged.tag)),
            Kind::Store(receipt) => Some(receipt.probe()),
            Kind::Detached => None,
        }
    }

    /// Celery's `reject`. With `requeue`, the delivery returns to its queue, and counts towards its delivery limit. Otherwise
    /// it goes to a dead-letter exchange if there is one.
    pub(crate) fn refuse(&mut self, requeue: bool) {
        match &mut self.kind {
            Kind::Session(tagged) if requeue => tagged.settle(|tags, tagged| tags.fail(tagged.tag)),
            Kind::Session(tagged) => tagged.settle(|tags, tagged| tags.refuse(tagged.tag, false)),
            Kind::Store(receipt) => receipt.refuse(requeue),
            Kind::Detached => {}
        }
        self.report_settlement();
    }

    /// Returns the delivery to its queue, through no fault of its task.
    pub(crate) fn put_back(&mut self) {
        if let Kind::Session(tagged) = &mut self.kind {
            tagged.put_back();
        }
        // Only the first settlement counts, so for a delivery from the broker this merely reports it.
        self.refuse(/* requeue */ true);
    }

    /// Frees the slot and the place in this queue's prefetch count of a task that has ended, but still has to write.
    pub(crate) fn leave_slot(&mut self, queue: &Arc<str>) {
        self.queue = Some(queue.clone());
        let report = self.ticket.leave_slot();
        self.report(report);
    }

    fn report_settlement(&mut self) {
        let report = self.ticket.settle();
        self.report(report);
    }

    fn report(&mut self, report: Option<Report>) {
        if let (Some(reports), Some(report)) = (&self.reports, report) {
            let is_last = report.next.is_none();
            reports.push(Report { queue: self.queue.clone(), ..report });
            self.reports.take_if(|_| is_last);
        }
    }
}

impl Drop for AckHandle {
    fn drop(&mut self) {
        if let Kind::Session(tagged) = &mut self.kind {
            tagged.put_back();
        }
        self.report(Some(self.ticket.end()));
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.0.push(self.1.end());
    }
}

impl Tagged {
    fn put_back(&mut self) {
        self.settle(|tags, tagged| tags.refuse(tagged.tag, /* requeue */ true));
    }

    fn settle(&mut self, how: impl FnOnce(&mut DeliveryTags, &Self)) {
        if !std::mem::replace(&mut self.is_settled, true) {
            self.acks.with_tags(|tags| how(tags, self));
        }
    }
}

#[cfg(test)]
mod tests {
    use celeriac_broker::Settlement;

    use super::*;

    #[test]
    fn a_dropped_handle_requeues_the_delivery() {
        let acks = Arc::<SessionAcks>::default();
        drop(acks.deliver(1));
        let mut second = acks.deliver(2);
        second.ack();
        second.refuse(true);
        drop(second);
        assert_eq!(acks.tags().flush(0), [Settlement::Requeue(1), Settlement::AckThrough(2)]);
    }

    #[test]
    fn no_later_acknowledgement_takes_a_withheld_one_along() {
        let acks = Arc::<SessionAcks>::default();
        let (mut first, mut second) = (acks.deliver(1), acks.deliver(2));
        let withheld = first.withhold();
        first.ack();
        second.ack();
        drop(first);
        assert_eq!(acks.tags().flush(0), [Settlement::Ack(2)]);
        drop(withheld);
        assert_eq!(acks.tags().flush(0), [Settlement::AckThrough(1)]);
    }

    #[test]
    fn only_a_refused_delivery_counts_as_failed() {
        let acks = Arc::<SessionAcks>::default();
        drop(acks.deliver(1));
        acks.deliver(2).refuse(true);
        acks.deliver(3).put_back();
        assert_eq!(acks.tags().flush(0), [1, 2, 3].map(Settlement::Requeue));
        assert_eq!(acks.tags().failed, [2]);
    }
}
