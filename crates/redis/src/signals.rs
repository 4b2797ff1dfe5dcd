//! What a connection tells one of its sessions, kept until the session reads it.
//!
//! A slow session uses bounded memory: notifications of changed lists collapse into one set, and messages wait in a
//! [`FanoutBuffer`].

pub(crate) mod fanout_buffer;

use std::collections::{HashMap, HashSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use bytes::Bytes;
use celeriac_broker::Error;
use celeriac_broker::lock::lock;
use tokio::sync::{Notify, mpsc};

use self::fanout_buffer::FanoutBuffer;

/// A queue's name, and the place of one of its lists among them.
pub(crate) type List = (Arc<str>, usize);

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
    lists: HashMap<Vec<u8>, List>,
    changed_lists: HashSet<Vec<u8>>,
    /// The lists that anybody has changed, this connection too.
    touched: HashSet<List>,
    fanout: FanoutBuffer,
    end: Option<EndReason>,
}

/// Keys that have changed.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Change<'a> {
    Notified(&'a [Vec<u8>]),
    /// Redis does not notify a connection of its own changes, and no longer tracks these keys for it.
    Own(&'a [String]),
    All,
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

    /// Reports the changes of a queue's lists from now on.
    pub(crate) fn watch(&self, queue: &Arc<str>, lists: &[String]) {
        let lists =
            lists.iter().enumerate().map(|(step, list)| (list.as_bytes().to_vec(), (queue.clone(), step)));
        self.pending().lists.extend(lists);
    }

    pub(crate) fn unwatch(&self, lists: &[String]) {
        let mut pending = self.pending();
        lists.iter().for_each(|list| _ = pending.lists.remove(list.as_bytes()));
    }

    pub(crate) fn lists_changed(&self, change: Change<'_>) {
        let Pending { lists, changed_lists, touched, .. } = &mut *self.pending();
        let mut touch = |key: &[u8]| lists.get(key).map(|list| touched.insert(list.clone())).is_some();
        // The empty name stands for changes without a notification of Redis.
        match change {
            Change::Notified(keys) => changed_lists.extend(keys.iter().filter(|key| touch(key)).cloned()),
            Change::Own(keys) => {
                changed_lists.extend(keys.iter().filter(|key| touch(key.as_bytes())).map(|_| Vec::new()))
            }
            Change::All => {
                touched.extend(lists.values().cloned());
                changed_lists.insert(Vec::new());
            }
        }
        if !changed_lists.is_empty() {
            self.notify.notify_one();
        }
    }

    /// What has changed since the last call: the names that Redis has reported, with an empty one if other lists have
    /// changed too; and all these lists.
    pub(crate) fn take_changes(&self) -> (HashSet<Vec<u8>>, HashSet<List>) {
        let mut pending = self.pending();
        (std::mem::take(&mut pending.changed_lists), std::mem::take(&mut pending.touched))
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
        signals.watch(&"q".into(), &["q", "q3"].map(str::to_owned));
        let keys = |name: &str| [name.as_bytes().to_vec()];
        let lists = |steps: &[usize]| steps.iter().map(|step| ("q".into(), *step)).collect::<HashSet<List>>();
        signals.lists_changed(Change::Notified(&keys("other")));
        signals.lists_changed(Change::Own(&["other".to_owned()]));
        assert_eq!(signals.take_changes(), Default::default());
        for _ in 0..1000 {
            signals.lists_changed(Change::Notified(&keys("q3")));
        }
        signals.notified().await;
        assert_eq!(signals.take_changes(), (keys("q3").into(), lists(&[1])));
        assert_eq!(signals.take_changes(), Default::default());
        signals.lists_changed(Change::Own(&["q".to_owned()]));
        assert_eq!(signals.take_changes(), (keys("").into(), lists(&[0])));
        signals.lists_changed(Change::All);
        assert_eq!(signals.take_changes(), (keys("").into(), lists(&[0, 1])));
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
