//! What a connection tells one of its sessions, kept until the session reads it.
//!
//! A slow session uses bounded memory: notifications of changed lists collapse into one set, and messages wait in a
//! [`FanoutBuffer`].

pub(crate) mod fanout_buffer;

use std::collections::HashSet;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use celeriac_broker::Error;
use celeriac_broker::lock::lock;
use tokio::sync::{Notify, mpsc};

use self::fanout_buffer::FanoutBuffer;

/// The connection writes, the session reads.
#[derive(Debug, Default)]
pub(crate) struct Signals {
    /// The only field that the session writes: it has a lease whose task may be running, so heartbeats come faster.
    pub is_busy: AtomicBool,
    notify: Notify,
    pending: Mutex<Pending>,
}

#[derive(Debug, Default)]
struct Pending {
    /// The lists that the session consumes.
    lists: HashSet<Vec<u8>>,
    changed_lists: HashSet<Vec<u8>>,
    fanout: FanoutBuffer,
    end: Option<EndReason>,
}

#[derive(Debug)]
pub(crate) enum EndReason {
    Lost(Error),
    /// The connection closes: the session requeues what it holds, then drops the sender.
    Closing(mpsc::Sender<()>),
}

impl Signals {
    /// Waits until there is something new to read.
    pub(crate) async fn notified(&self) {
        self.notify.notified().await;
    }

    /// Sets the lists whose changes are reported from now on.
    pub(crate) fn watch(&self, lists: impl Iterator<Item = String>) {
        self.pending().lists = lists.map(String::into_bytes).collect();
    }

    /// Others have changed these keys; `None` stands for all keys.
    pub(crate) fn lists_changed(&self, keys: Option<&[Vec<u8>]>) {
        let mut pending = self.pending();
        let watched: Vec<_> = keys.into_iter().flatten().filter(|key| pending.lists.contains(*key)).collect();
        if keys.is_none() || !watched.is_empty() {
            // "All keys" is recorded as the empty name.
            let names = watched.into_iter().cloned().chain(keys.is_none().then(Vec::new));
            pending.changed_lists.extend(names);
            self.notify.notify_one();
        }
    }

    /// The lists that Redis has reported as changed since the last call, and an empty name if any other may have changed.
    pub(crate) fn take_changed_lists(&self) -> HashSet<Vec<u8>> {
        std::mem::take(&mut self.pending().changed_lists)
    }

    /// Buffers a message of a fan-out exchange, for `ttl` at most.
    pub(crate) fn push_fanout(&self, queue: Arc<str>, payload: Bytes, ttl: Option<Duration>) {
        self.pending().fanout.push(queue, payload, ttl, Instant::now());
        self.notify.notify_one();
    }

    pub(crate) fn with_fanout<T>(&self, access: impl FnOnce(&mut FanoutBuffer) -> T) -> T {
        access(&mut self.pending().fanout)
    }

    /// Asks the session to end. Only the first reason counts.
    pub(crate) fn end(&self, reason: EndReason) {
        self.pending().end.get_or_insert(reason);
        self.notify.notify_one();
    }

    pub(crate) fn take_end(&self) -> Option<EndReason> {
        self.pending().end.take()
    }

    fn pending(&self) -> MutexGuard<'_, Pending> {
        lock(&self.pending)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn notifications_collapse_into_one() {
        let signals = Signals::default();
        signals.watch(["q", "q3"].map(str::to_owned).into_iter());
        let keys = |name: &str| [name.as_bytes().to_vec()];
        signals.lists_changed(Some(&keys("other")));
        assert_eq!(signals.take_changed_lists(), HashSet::new());
        for _ in 0..1000 {
            signals.lists_changed(Some(&keys("q3")));
        }
        signals.notified().await;
        assert_eq!(signals.take_changed_lists(), keys("q3").into());
        assert_eq!(signals.take_changed_lists(), HashSet::new());
        signals.lists_changed(None);
        assert_eq!(signals.take_changed_lists(), keys("").into());
    }

    #[test]
    fn the_first_reason_to_end_counts() {
        let signals = Signals::default();
        signals.end(EndReason::Lost(Error::Lost("one".to_owned())));
        signals.end(EndReason::Lost(Error::Lost("other".to_owned())));
        assert!(matches!(signals.take_end(), Some(EndReason::Lost(Error::Lost(reason))) if reason == "one"));
        assert!(signals.take_end().is_none());
    }
}
