//! Decides which deliveries can be settled now, with as few frames as possible. A *flush* takes the waiting
//! settlements, to send them together. Flushes are numbered from 1.

use std::collections::{BTreeMap, BTreeSet};

use celeriac_broker::{Settlement, Unsettled};

use super::rerun::RerunReason;

/// What a broker has yet to get from a worker, from the least to the most important.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owed {
    #[default]
    Nothing,
    /// Messages to give back or reject. If the connection ends first, they only return to their queues later.
    Messages,
    /// Acknowledgements. If the connection ends first, their tasks run again.
    Acks,
}

/// The deliveries of one session by tag. A pure state machine.
///
/// `AckThrough(n)` settles all tags up to `n`. It is only correct when none of these is still held or not yet
/// received: with several queues, deliveries may arrive out of order.
#[derive(Debug, Default)]
pub(super) struct DeliveryTags {
    /// All tags up to this one were delivered.
    seen: u64,
    /// Delivered tags above that one.
    seen_above: BTreeSet<u64>,
    /// Delivered tags that nobody has settled yet.
    held: BTreeSet<u64>,
    /// The held tags whose acknowledgements wait until the recovery log has their tasks.
    pub withheld: BTreeSet<u64>,
    /// Tags to acknowledge with the next flush, each with any reason to run its task again if the ack is lost.
    done: BTreeMap<u64, Option<RerunReason>>,
    /// The acknowledged tags of the last flush, in order.
    flushed: Vec<(u64, Option<RerunReason>)>,
    /// Rejections and requeues for the next flush.
    refused: Vec<Settlement>,
    /// The number of the last flush that had a rejection or a requeue.
    last_refusal: u64,
    /// The requeued tags that count towards a delivery limit. `session.rs` takes them and tells the transport.
    pub failed: Vec<u64>,
    pub flushes: u64,
    /// Whether a task waits for the next flush.
    pub is_urgent: bool,
    /// While this is set, nothing is flushed, so that several requeues leave together.
    pub is_gathering: bool,
}

impl DeliveryTags {
    pub(super) fn deliver(&mut self, tag: u64) {
        self.held.insert(tag);
        if tag == self.seen + 1 {
            self.seen += 1;
            while self.seen_above.remove(&(self.seen + 1)) {
                self.seen += 1;
            }
        } else if tag > self.seen {
            self.seen_above.insert(tag);
        }
    }

    pub(super) fn ack(&mut self, tag: u64, rerun_reason: Option<RerunReason>) {
        if !self.withheld.contains(&tag) && self.held.remove(&tag) {
            self.done.insert(tag, rerun_reason);
        }
    }

    /// Updates the reason of an acknowledged tag when its task ends, which can be long after an early acknowledgement.
    pub(super) fn conclude(&mut self, tag: u64, rerun_reason: Option<RerunReason>) {
        if let Some(unsent) = self.done.get_mut(&tag) {
            *unsent = rerun_reason;
        } else if let Ok(place) = self.flushed.binary_search_by_key(&tag, |(tag, _)| *tag) {
            self.flushed[place].1 = rerun_reason;
        }
    }

    pub(super) fn refuse(&mut self, tag: u64, requeue: bool) {
        if self.held.remove(&tag) {
            self.refused.push(if requeue { Settlement::Requeue(tag) } else { Settlement::Reject(tag) });
        }
    }

    /// Requeues a delivery so that it counts towards a delivery limit.
    pub(super) fn fail(&mut self, tag: u64) {
        self.failed.extend(self.held.contains(&tag).then_some(tag));
        self.refuse(tag, /* requeue */ true);
    }

    /// The number of the flush that takes an acknowledged tag, or 0 if that was before the last one.
    pub(super) fn flush_of(&self, tag: u64) -> u64 {
        match self.flushed.binary_search_by_key(&tag, |(tag, _)| *tag) {
            Ok(_) => self.flushes,
            Err(_) if self.done.contains_key(&tag) || self.held.contains(&tag) => self.flushes + 1,
            Err(_) => 0,
        }
    }

    pub(super) fn held(&self) -> usize {
        self.held.len()
    }

    /// What the broker still lacks, given that it has got all flushes up to the number `flush`.
    pub(super) fn owed_after(&self, flush: u64) -> Owed {
        if !self.done.is_empty() || (self.flushes > flush && !self.flushed.is_empty()) {
            Owed::Acks
        } else if !self.held.is_empty() || !self.refused.is_empty() || self.last_refusal > flush {
            Owed::Messages
        } else {
            Owed::Nothing
        }
    }

    pub(super) fn pending(&self) -> usize {
        self.done.len() + self.refused.len()
    }

    /// Takes the settlements to send now. Tags above a held one need a frame each: fewer than `scattered` of
    /// them wait for the next flush, since the held one may be settled by then.
    pub(super) fn flush(&mut self, scattered: usize) -> Vec<Settlement> {
        if self.is_gathering {
            return Vec::new();
        }
        self.flushes += 1;
        if !self.refused.is_empty() {
            self.last_refusal = self.flushes;
        }
        let mut settlements = std::mem::take(&mut self.refused);
        let first_gap = self.held.first().map_or(u64::MAX, |held| *held).min(self.seen + 1);
        let later = self.done.split_off(&first_gap);
        settlements.extend(self.done.keys().next_back().map(|last| Settlement::AckThrough(*last)));
        self.flushed.clear();
        self.flushed.extend(std::mem::take(&mut self.done));
        if !std::mem::take(&mut self.is_urgent) && later.len() < scattered {
            self.done = later;
        } else {
            settlements.extend(later.keys().map(|tag| Settlement::Ack(*tag)));
            self.flushed.extend(later);
        }
        settlements
    }

    /// Tells the next connection how to settle the deliveries of this lost session: the held ones, and those
    /// acknowledged in the last flush or since.
    pub(super) fn unsettled(&self) -> Unsettled {
        let mut unsettled = Unsettled::default();
        for (tag, rerun_reason) in self.flushed.iter().copied().chain(self.done.clone()) {
            match rerun_reason {
                None => unsettled.acknowledged.push(tag),
                // A replaced server may lack what the task has written. `provisional` tags are requeued only then.
                Some(RerunReason::Rollback) => unsettled.provisional.push(tag),
                Some(RerunReason::Failure) => unsettled.failed.push(tag),
                Some(RerunReason::Running) => unsettled.held.push(tag),
                // The task has no confirmed outcome. Its tag is in none of the lists, and so returns to its queue.
                Some(RerunReason::Outcome) => {}
            }
        }
        unsettled.held.extend(&self.held);
        unsettled.held.sort_unstable();
        unsettled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tags(delivered: &[u64]) -> DeliveryTags {
        let mut tags = DeliveryTags::default();
        delivered.iter().for_each(|tag| tags.deliver(*tag));
        tags
    }

    #[test]
    fn only_acknowledged_tags_since_the_flush_before_the_last_are_unconfirmed() {
        let mut tags = tags(&[1, 2, 3, 4, 5, 6]);
        tags.ack(1, None);
        tags.flush(0);
        tags.refuse(2, true);
        [3, 5].iter().for_each(|tag| tags.ack(*tag, None));
        tags.flush(0);
        tags.ack(6, None);
        assert_eq!((tags.unsettled().acknowledged, tags.unsettled().held), (vec![3, 5, 6], vec![4]));
    }

    #[test]
    fn a_settlement_is_owed_until_the_broker_has_its_flush() {
        let mut tags = tags(&[1, 2]);
        assert_eq!(tags.owed_after(0), Owed::Messages);
        tags.ack(1, None);
        tags.flush(0);
        assert_eq!([0, 1].map(|flush| tags.owed_after(flush)), [Owed::Acks, Owed::Messages]);
        tags.refuse(2, true);
        tags.flush(0);
        assert_eq!([1, 2].map(|flush| tags.owed_after(flush)), [Owed::Messages, Owed::Nothing]);
    }

    #[test]
    fn consecutive_acknowledgements_are_one_settlement() {
        let mut tags = tags(&[1, 2, 3, 4]);
        [2, 1, 3].iter().for_each(|tag| tags.ack(*tag, None));
        assert_eq!(tags.flush(0), [Settlement::AckThrough(3)]);
        assert_eq!(tags.flush(0), []);
    }

    #[test]
    fn nothing_is_acknowledged_past_a_held_delivery() {
        let mut tags = tags(&[1, 2, 3, 4]);
        [1, 3, 4].iter().for_each(|tag| tags.ack(*tag, None));
        assert_eq!(tags.flush(0), [Settlement::AckThrough(1), Settlement::Ack(3), Settlement::Ack(4)]);
        tags.ack(2, None);
        assert_eq!(tags.flush(0), [Settlement::AckThrough(2)]);
    }

    #[test]
    fn nothing_is_acknowledged_past_a_missing_delivery() {
        let mut tags = tags(&[1, 3]);
        [1, 3].iter().for_each(|tag| tags.ack(*tag, None));
        assert_eq!(tags.flush(0), [Settlement::AckThrough(1), Settlement::Ack(3)]);
        tags.deliver(2);
        tags.deliver(4);
        tags.ack(4, None);
        assert_eq!(tags.flush(0), [Settlement::Ack(4)]);
        tags.ack(2, None);
        assert_eq!(tags.flush(0), [Settlement::AckThrough(2)]);
    }

    #[test]
    fn few_scattered_acknowledgements_wait_for_the_gap_to_close() {
        let mut tags = tags(&[1, 2, 3, 4]);
        [3, 4].iter().for_each(|tag| tags.ack(*tag, None));
        assert_eq!(tags.flush(3), []);
        assert_eq!(tags.pending(), 2);
        [1, 2].iter().for_each(|tag| tags.ack(*tag, None));
        assert_eq!(tags.flush(3), [Settlement::AckThrough(4)]);
        assert_eq!(tags.pending(), 0);
    }

    #[test]
    fn rejections_are_sent_first_and_never_acknowledged() {
        let mut tags = tags(&[1, 2, 3]);
        tags.refuse(2, true);
        tags.refuse(3, false);
        tags.ack(1, None);
        tags.ack(2, None);
        let expected = [Settlement::Requeue(2), Settlement::Reject(3), Settlement::AckThrough(1)];
        assert_eq!(tags.flush(0), expected);
    }
}
