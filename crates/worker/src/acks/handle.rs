//! The right to settle one delivery.

use std::sync::Arc;

use super::doubt::Doubt;
use super::session::SessionAcks;
use super::tags::DeliveryTags;

/// The right to settle one delivery once. If it is dropped before that, the delivery goes back to its queue.
pub(crate) struct AckHandle(Kind);

enum Kind {
    Session(Tagged),
    Other(Box<dyn Receipt>),
}

/// The same for a message that does not come from the broker.
pub(crate) trait Receipt: Send + Sync {
    fn ack(&mut self);
    fn refuse(&mut self, requeue: bool);
    fn is_void(&self) -> bool;
    /// Puts off what its drop does until the result is dropped too.
    fn keep(&self) -> Arc<dyn Send + Sync>;
}

/// A delivery of a session.
struct Tagged {
    acks: Option<Arc<SessionAcks>>,
    tag: u64,
    /// Whether it is acknowledged, and counts as running.
    is_done: bool,
    doubt: Option<Doubt>,
}

impl SessionAcks {
    /// Registers a delivery, and returns its handle.
    pub(crate) fn deliver(self: &Arc<Self>, tag: u64) -> AckHandle {
        self.tags().deliver(tag);
        AckHandle(Kind::Session(Tagged { acks: Some(self.clone()), tag, is_done: false, doubt: None }))
    }
}

impl AckHandle {
    pub(crate) fn of(receipt: impl Receipt + 'static) -> Self {
        AckHandle(Kind::Other(Box::new(receipt)))
    }

    pub(crate) fn is_from_broker(&self) -> bool {
        matches!(self.0, Kind::Session(_))
    }

    pub(crate) fn tag(&self) -> Option<u64> {
        if let Kind::Session(tagged) = &self.0 { Some(tagged.tag) } else { None }
    }

    /// See [`Receipt::keep`].
    pub(crate) fn keep(&self) -> Option<Arc<dyn Send + Sync>> {
        if let Kind::Other(receipt) = &self.0 { Some(receipt.keep()) } else { None }
    }

    /// Whether the session is lost: the broker delivers the message again, whatever is settled here.
    pub(crate) fn is_void(&self) -> bool {
        match &self.0 {
            Kind::Session(tagged) => tagged.acks.as_ref().is_some_and(|acks| acks.is_void()),
            Kind::Other(receipt) => receipt.is_void(),
        }
    }

    /// Whether the message is this worker's for certain.
    pub(crate) fn is_claimed(&self) -> bool {
        let has_lapsed =
            matches!(&self.0, Kind::Session(Tagged { acks: Some(acks), tag, .. }) if acks.has_lapsed(*tag));
        !has_lapsed && !self.is_void()
    }

    /// Whether its broker may lose what it has confirmed.
    pub(crate) fn may_roll_back(&self) -> bool {
        matches!(&self.0, Kind::Session(Tagged { acks: Some(acks), .. }) if acks.may_roll_back())
    }

    /// Qualifies the acknowledgement that follows.
    pub(crate) fn set_doubt(&mut self, doubt: Doubt) {
        if let Kind::Session(tagged) = &mut self.0 {
            tagged.doubt = Some(doubt);
        }
    }

    /// Acknowledges the delivery.
    pub(crate) fn ack(&mut self) {
        match &mut self.0 {
            Kind::Session(tagged) => tagged.ack(),
            Kind::Other(receipt) => receipt.ack(),
        }
    }

    /// Acknowledges the delivery at once: what follows may take long or crash the process.
    pub(crate) fn ack_now(&mut self) {
        match &mut self.0 {
            Kind::Session(tagged) => tagged.ack_now(),
            Kind::Other(receipt) => receipt.ack(),
        }
    }

    /// Returns the delivery to its queue, or rejects it, which sends it to a dead-letter exchange if there is
    /// one.
    pub(crate) fn refuse(&mut self, requeue: bool) {
        match &mut self.0 {
            Kind::Session(tagged) => tagged.refuse(requeue),
            Kind::Other(receipt) => receipt.refuse(requeue),
        }
    }
}

impl Tagged {
    fn ack(&mut self) {
        let doubt = self.doubt;
        let Some(acks) = self.acks.as_ref().filter(|acks| acks.counts_running()) else {
            return self.settle(|tags, tag| tags.ack(tag, doubt));
        };
        if !std::mem::replace(&mut self.is_done, true) {
            acks.with_tags(|tags| {
                tags.ack(self.tag, doubt);
                tags.running += 1;
            });
        }
    }

    fn ack_now(&mut self) {
        let acks = self.acks.clone();
        self.ack();
        if let Some(acks) = acks {
            acks.flush_now();
        }
    }

    fn refuse(&mut self, requeue: bool) {
        if !self.is_done {
            self.settle(|tags, tag| tags.refuse(tag, requeue));
        }
    }

    fn settle(&mut self, how: impl FnOnce(&mut DeliveryTags, u64)) {
        if let Some(acks) = self.acks.take() {
            acks.with_tags(|tags| how(tags, self.tag));
            if let Some(freed) = acks.freed_after_loss() {
                freed.notify_one();
            }
        }
    }
}

impl Drop for Tagged {
    fn drop(&mut self) {
        match self.is_done {
            true => self.settle(|tags, _| tags.running -= 1),
            false => self.refuse(true),
        }
    }
}

#[cfg(test)]
mod tests {
    use celeriac_broker::{Prefetch, Settlement};

    use super::*;
    use crate::acks::Limit;

    #[test]
    fn a_dropped_handle_requeues_the_delivery() {
        let acks = SessionAcks::new(Limit::Count(Prefetch::Session(1), 1), None);
        drop(acks.deliver(1));
        let mut second = acks.deliver(2);
        second.ack();
        second.refuse(true);
        drop(second);
        assert_eq!(acks.tags().flush(0), [Settlement::Requeue(1), Settlement::AckThrough(2)]);
    }
}
