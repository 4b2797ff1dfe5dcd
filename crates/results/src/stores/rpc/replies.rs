//! The replies that a caller expects and has received, in bounded memory.
//!
//! A call is *expected* when it is sent, *received* with its first reply, and *seen* once its final state was fetched.
//! If the replies exceed their limits, the seen ones are dropped first, and then the oldest received ones. If too many
//! calls are expected, the oldest unseen call is forgotten.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use celeriac_broker::lock::lock;
use celeriac_protocol::{State as TaskState, TaskMeta};

use crate::{Error, can_replace};

/// The maximum number of calls whose replies are expected and not seen yet. Above it, the oldest are forgotten.
const MAX_EXPECTED: usize = 1_000_000;
/// The number of replies that are kept after they were seen, because a group fetches its tasks' results repeatedly.
const MAX_SEEN: usize = 10_000;
/// The maximum size of all replies in bytes, as they were received.
const MAX_BYTES: usize = 256 << 20;

/// Replies by task id. Only expected replies are kept, and their number and size are limited.
pub(super) struct Replies {
    state: Mutex<State>,
    limits: Limits,
}

struct Limits {
    expected: usize,
    seen: usize,
    bytes: usize,
}

#[derive(Default)]
struct State {
    by_id: HashMap<Arc<str>, Reply>,
    /// The ids in the order in which they were expected, received and seen. They may include ids that were removed.
    expected: VecDeque<Arc<str>>,
    received: VecDeque<Arc<str>>,
    seen: VecDeque<Arc<str>>,
    /// How many replies were seen since `forget_oldest` last removed the ids of seen replies from `expected`.
    newly_seen: usize,
    bytes: usize,
}

#[derive(Default)]
struct Reply {
    meta: Option<Result<TaskMeta, Error>>,
    bytes: usize,
    is_seen: bool,
}

impl Default for Replies {
    fn default() -> Self {
        Replies {
            state: Mutex::default(),
            limits: Limits { expected: MAX_EXPECTED, seen: MAX_SEEN, bytes: MAX_BYTES },
        }
    }
}

impl Replies {
    pub(super) fn expect(&self, id: &str) {
        let mut state = self.lock();
        if state.by_id.contains_key(id) {
            return;
        }
        let id: Arc<str> = id.into();
        state.by_id.insert(Arc::clone(&id), Reply::default());
        state.expected.push_back(id);
        if state.expected.len() > self.limits.expected {
            state.forget_oldest(&self.limits);
        }
    }

    pub(super) fn expects(&self, id: &str) -> bool {
        self.lock().by_id.contains_key(id)
    }

    /// Keeps a reply whose size is `bytes`. Returns whether it was expected.
    pub(super) fn receive(&self, id: &str, meta: Result<TaskMeta, Error>, bytes: usize) -> bool {
        let mut state = self.lock();
        let Some((id, _)) = state.by_id.get_key_value(id) else { return false };
        let id = Arc::clone(id);
        let Some(reply) = state.by_id.get_mut(&id) else { return false };
        // A reply that cannot be decoded counts as pending here, so it replaces anything but a success.
        let new = meta.as_ref().map_or(&TaskState::Pending, |meta| &meta.state);
        if matches!(&reply.meta, Some(Ok(previous)) if !can_replace(&previous.state, new)) {
            return true;
        }
        let is_first = reply.meta.is_none();
        let before = std::mem::replace(&mut reply.bytes, bytes);
        reply.meta = Some(meta);
        state.bytes = state.bytes + bytes - before;
        if is_first {
            state.received.push_back(id);
        }
        state.trim(&self.limits);
        true
    }

    /// The latest reply of a call, if any. A final state, or a reply that cannot be decoded, is marked as seen.
    pub(super) fn fetch(&self, id: &str) -> Option<Result<TaskMeta, Error>> {
        let mut state = self.lock();
        let (id, reply) = state.by_id.get_key_value(id)?;
        let (id, meta, is_seen) = (Arc::clone(id), reply.meta.clone()?, reply.is_seen);
        let is_final = meta.as_ref().map_or(true, |meta| meta.state.is_ready());
        if is_final && !is_seen {
            if let Some(reply) = state.by_id.get_mut(&id) {
                reply.is_seen = true;
            }
            state.seen.push_back(id);
            state.newly_seen += 1;
            state.trim(&self.limits);
        }
        Some(meta)
    }

    pub(super) fn forget(&self, id: &str) {
        self.lock().remove(id);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl State {
    fn remove(&mut self, id: &str) {
        if let Some(reply) = self.by_id.remove(id) {
            self.bytes -= reply.bytes;
        }
    }

    /// Makes room for another expected call.
    fn forget_oldest(&mut self, limits: &Limits) {
        // The ids of seen replies are removed only now and then, since that takes a pass over all calls.
        if self.newly_seen > limits.expected / 2 {
            let is_open = |id: &Arc<str>| self.by_id.get(id).is_some_and(|reply| !reply.is_seen);
            self.expected.retain(is_open);
            self.newly_seen = 0;
        }
        if self.expected.len() > limits.expected
            && let Some(oldest) = self.expected.pop_front()
            && self.by_id.get(&oldest).is_some_and(|reply| !reply.is_seen)
        {
            self.remove(&oldest);
        }
    }

    /// Removes replies above the limits: first the seen ones, then the oldest.
    fn trim(&mut self, limits: &Limits) {
        while self.seen.len() > limits.seen || self.bytes > limits.bytes {
            let Some(id) = self.seen.pop_front().or_else(|| self.received.pop_front()) else { return };
            self.remove(&id);
        }
        // `received` still has the ids of removed replies. They are purged once they are clearly the majority.
        if self.received.len() > 2 * self.by_id.len() + limits.seen {
            self.received.retain(|id| self.by_id.contains_key(id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replies(expected: usize, seen: usize, bytes: usize) -> Replies {
        Replies { limits: Limits { expected, seen, bytes }, ..Replies::default() }
    }

    fn reply(replies: &Replies, id: &str, bytes: usize) -> bool {
        replies.receive(id, Ok(TaskMeta::success(id, 1)), bytes)
    }

    #[test]
    fn only_expected_replies_are_kept() {
        let replies = Replies::default();
        assert!(!reply(&replies, "a", 1));
        assert_eq!(replies.fetch("a"), None);
        replies.expect("a");
        assert!(reply(&replies, "a", 1));
        assert_eq!(replies.fetch("a"), Some(Ok(TaskMeta::success("a", 1))));
        replies.forget("a");
        assert_eq!(replies.fetch("a"), None);
        assert_eq!(replies.lock().bytes, 0);
    }

    #[test]
    fn a_success_is_not_replaced() {
        let replies = Replies::default();
        replies.expect("a");
        replies.receive("a", Ok(TaskMeta::started("a", 1, "h")), 1);
        assert!(reply(&replies, "a", 1));
        replies.receive("a", Ok(TaskMeta::revoked("a", "late")), 1);
        assert_eq!(replies.fetch("a"), Some(Ok(TaskMeta::success("a", 1))));
    }

    #[test]
    fn the_oldest_call_is_forgotten_first() {
        let replies = replies(2, 10, 1000);
        for id in ["a", "b", "c"] {
            replies.expect(id);
        }
        assert!(!reply(&replies, "a", 1));
        assert!(reply(&replies, "b", 1) && reply(&replies, "c", 1));
    }

    #[test]
    fn a_call_that_takes_long_is_not_forgotten_for_others_that_have_ended() {
        let replies = replies(10, 2, 1000);
        replies.expect("long");
        for number in 0..1_000 {
            let id = number.to_string();
            replies.expect(&id);
            assert!(reply(&replies, &id, 1) && replies.fetch(&id).is_some());
        }
        assert!(reply(&replies, "long", 1));
    }

    #[test]
    fn the_size_is_limited_and_read_replies_are_removed_first() {
        let replies = replies(10, 10, 10);
        for id in ["a", "b", "c"] {
            replies.expect(id);
        }
        assert!(reply(&replies, "a", 5) && reply(&replies, "b", 5));
        assert!(replies.fetch("b").is_some());
        assert!(reply(&replies, "c", 5));
        assert!(replies.fetch("a").is_some() && replies.fetch("c").is_some());
        assert_eq!(replies.fetch("b"), None);
    }

    #[test]
    fn ended_calls_do_not_accumulate() {
        let replies = replies(100, 10, 1000);
        for number in 0..10_000 {
            let id = number.to_string();
            replies.expect(&id);
            reply(&replies, &id, 1);
            assert!(replies.fetch(&id).is_some());
        }
        let state = replies.lock();
        assert!(state.by_id.len() <= 11 && state.expected.len() <= 100 && state.received.len() <= 100);
        assert!(state.bytes <= 11);
    }
}
