//! Messages of fan-out exchanges that wait until a session has room. Redis does not keep them, so the buffer is
//! bounded.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

/// How many messages may wait, and how many bytes they may have.
const MAX_MESSAGES: usize = 10_000;
const MAX_BYTES: usize = 64 << 20;

/// The messages that wait, oldest first. When they are too many, the oldest are dropped.
#[derive(Debug, Default)]
pub(crate) struct FanoutBuffer {
    messages: VecDeque<FanoutMessage>,
    bytes: usize,
    dropped: u64,
}

#[derive(Debug)]
pub(crate) struct FanoutMessage {
    pub queue: Arc<str>,
    pub payload: Bytes,
    pub redelivered: bool,
    expires: Option<Instant>,
}

impl FanoutBuffer {
    /// Adds a new message, which expires after `ttl`.
    pub(crate) fn push(&mut self, queue: Arc<str>, payload: Bytes, ttl: Option<Duration>, now: Instant) {
        self.bytes += payload.len();
        let expires = ttl.and_then(|ttl| now.checked_add(ttl));
        self.messages.push_back(FanoutMessage { queue, payload, redelivered: false, expires });
        // The newest message stays even if it alone exceeds the limit.
        while self.messages.len() > MAX_MESSAGES || (self.bytes > MAX_BYTES && self.messages.len() > 1) {
            self.pop();
            if self.dropped == 0 {
                tracing::warn!("fanout messages arrive faster than they are read; dropping the oldest");
            }
            self.dropped += 1;
        }
    }

    /// Puts back a message that was delivered before. It is the next one, and does not expire.
    pub(crate) fn requeue(&mut self, queue: Arc<str>, payload: Bytes) {
        self.bytes += payload.len();
        self.messages.push_front(FanoutMessage { queue, payload, redelivered: true, expires: None });
    }

    /// Takes the first message whose queue has room. Expired messages are dropped.
    pub(crate) fn take(&mut self, now: Instant, has_room: impl Fn(&str) -> bool) -> Option<FanoutMessage> {
        while self.messages.front().is_some_and(|first| first.expires.is_some_and(|at| at < now)) {
            self.pop();
        }
        let index = self.messages.iter().position(|message| has_room(&message.queue))?;
        let taken = self.messages.remove(index)?;
        self.bytes -= taken.payload.len();
        Some(taken)
    }

    /// Drops the messages of a queue that is no longer consumed.
    pub(crate) fn remove_queue(&mut self, queue: &str) {
        self.messages.retain(|message| *message.queue != *queue);
        self.bytes = self.messages.iter().map(|message| message.payload.len()).sum();
    }

    fn pop(&mut self) {
        if let Some(message) = self.messages.pop_front() {
            self.bytes -= message.payload.len();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_buffer_drops_the_oldest() {
        let (mut buffer, now) = (FanoutBuffer::default(), Instant::now());
        for number in 0..MAX_MESSAGES + 5 {
            buffer.push("q".into(), number.to_string().into(), None, now);
        }
        assert_eq!(buffer.take(now, |_| true).unwrap().payload, "5");
        assert_eq!(buffer.dropped, 5);
        let mut buffer = FanoutBuffer::default();
        for _ in 0..3 {
            buffer.push("q".into(), vec![0; MAX_BYTES / 2].into(), None, now);
        }
        assert_eq!((buffer.messages.len(), buffer.bytes, buffer.dropped), (2, MAX_BYTES, 1));
    }

    #[test]
    fn messages_wait_for_room_until_they_expire() {
        let (mut buffer, now) = (FanoutBuffer::default(), Instant::now());
        let ttl = Some(Duration::from_secs(5));
        buffer.push("a".into(), "1".into(), ttl, now);
        buffer.push("b".into(), "2".into(), ttl, now + Duration::from_secs(3));
        assert!(buffer.take(now, |queue| queue == "c").is_none());
        assert_eq!(buffer.take(now, |queue| queue == "b").unwrap().payload, "2");
        buffer.requeue("b".into(), "2".into());
        let again = buffer.take(now + Duration::from_secs(6), |_| true).unwrap();
        assert!(again.redelivered && again.payload == "2");
        assert!(buffer.take(now + Duration::from_secs(6), |_| true).is_none() && buffer.bytes == 0);
    }
}
