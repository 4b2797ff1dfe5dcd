//! Switches pipelining off behind a pooler: a call is only sent when the one before it is answered. The pooler
//! Supavisor gives its server connection to another client after the first complete answer, and drops later answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

/// `Sync` and `Query` end a call, and `ReadyForQuery` its answer.
const CALL_ENDS: &[u8] = b"SQ";
const ANSWER_ENDS: &[u8] = b"Z";

#[derive(Default)]
pub(crate) struct Turns {
    /// The session sets this between two calls, once it has found a pooler.
    pub(crate) is_on: Arc<AtomicBool>,
    sent: Messages,
    received: Messages,
    awaits_answer: bool,
    writer: Option<Waker>,
}

impl Turns {
    /// How many of these bytes may leave now.
    pub(crate) fn poll_allowed(&mut self, cx: &Context<'_>, data: &[u8]) -> Poll<usize> {
        if !self.is_on.load(Ordering::Relaxed) {
            return Poll::Ready(data.len());
        }
        if self.awaits_answer {
            self.writer = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(self.sent.clone().pass(data, CALL_ENDS).unwrap_or(data.len()))
    }

    pub(crate) fn note_sent(&mut self, data: &[u8]) {
        self.awaits_answer = self.is_on.load(Ordering::Relaxed) && self.sent.pass(data, CALL_ENDS).is_some();
    }

    pub(crate) fn note_received(&mut self, mut data: &[u8]) {
        while let Some(end) = self.received.pass(data, ANSWER_ENDS) {
            data = data.get(end..).unwrap_or_default();
            self.awaits_answer = false;
            self.writer.take().into_iter().for_each(Waker::wake);
        }
    }
}

/// A cursor in a stream of protocol messages. Each has a byte for its kind, and four for its length, which includes
/// these four but not the kind.
#[derive(Default, Clone)]
struct Messages {
    kind: u8,
    length: usize,
    /// How many bytes of the current message have passed.
    passed: usize,
}

impl Messages {
    /// Advances through `data` to the end of the first message of one of these kinds, and returns that offset. Without
    /// such an end, it consumes all of `data`.
    fn pass(&mut self, data: &[u8], kinds: &[u8]) -> Option<usize> {
        let mut at = 0;
        while let Some(&byte) = data.get(at) {
            let mut step = 1;
            match self.passed {
                0 => (self.kind, self.length) = (byte, 0),
                1..5 => self.length = self.length << 8 | usize::from(byte),
                _ => step = (self.length + 1 - self.passed).min(data.len() - at),
            }
            (at, self.passed) = (at + step, self.passed + step);
            // The message is complete. `max` keeps a partly read length from ending it early.
            if self.passed > self.length.max(4) {
                self.passed = 0;
                if kinds.contains(&self.kind) {
                    return Some(at);
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_call_waits_for_the_whole_answer_however_the_bytes_are_cut() {
        let (call, answer) = (b"P\0\0\0\x06SZS\0\0\0\x04", b"D\0\0\0\x05ZZ\0\0\0\x05I");
        let (both, cx) = ([&call[..], call].concat(), Context::from_waker(Waker::noop()));
        for size in 1..=both.len() {
            let (mut turns, mut sent) = (Turns::default(), 0);
            turns.is_on.store(true, Ordering::Relaxed);
            while let Poll::Ready(allowed) = turns.poll_allowed(&cx, &both[sent..]) {
                turns.note_sent(&both[sent..][..allowed.min(size)]);
                sent += allowed.min(size);
            }
            assert_eq!(sent, call.len());
            for part in answer.chunks(size) {
                assert!(turns.poll_allowed(&cx, call).is_pending());
                turns.note_received(part);
            }
            assert_eq!(turns.poll_allowed(&cx, &both), Poll::Ready(call.len()));
        }
    }
}
