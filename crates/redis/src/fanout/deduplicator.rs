//! Drops the second copy of a fan-out message. With `sentinel_fanout_compat`, each one arrives over two channels: the current
//! one, and that of kombu before 5.4.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use celeriac_broker::Envelope;

use crate::channels::Channel;

/// How many messages are remembered (`kombu/transport/redis.py`, `_fanout_compat_dedup_size`).
const CAPACITY: usize = 1000;

/// The delivery tags of the last messages.
#[derive(Debug, Default)]
pub(super) struct Deduplicator {
    seen: HashSet<(Channel, String)>,
    order: VecDeque<(Channel, String)>,
}

impl Deduplicator {
    /// Whether a message arrives for the first time. A message without a tag always counts as new.
    pub(super) fn is_new(&mut self, channel: Channel, payload: &Bytes) -> bool {
        let Ok(Envelope { delivery_tag, .. }) = Envelope::decode(payload.clone()) else { return true };
        if delivery_tag.is_empty() {
            return true;
        }
        let message = (channel, delivery_tag);
        if !self.seen.insert(message.clone()) {
            return false;
        }
        self.order.push_back(message);
        if self.order.len() > CAPACITY
            && let Some(oldest) = self.order.pop_front()
        {
            self.seen.remove(&oldest);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_messages_are_remembered() {
        let mut deduplicator = Deduplicator::default();
        let mut is_new = |channel: &str, tag: usize| {
            let envelope = Envelope { delivery_tag: tag.to_string(), ..Envelope::default() };
            deduplicator.is_new(Channel::Exact(channel.to_owned()), &envelope.encode().unwrap().into())
        };
        assert!(is_new("a", 0) && !is_new("a", 0) && is_new("b", 0));
        assert!((1..=CAPACITY).all(|tag| is_new("a", tag)));
        assert!(is_new("a", 0) && !is_new("a", CAPACITY));
        for _ in 0..2 {
            let invalid = Bytes::from_static(b"rubbish");
            assert!(deduplicator.is_new(Channel::Exact("a".to_owned()), &invalid));
        }
    }
}
