//! The early tasks that have just started. `recovery/young.rs` takes them from here, and writes a *record* of each to
//! the recovery log, so that other workers can fail them if this one dies.

use std::sync::{Arc, Mutex, Weak};

use celeriac_broker::lock::lock;
use tokio::sync::Notify;

use super::info::RequestInfo;
use crate::acks::{AckHandle, AckProbe, Withheld};

pub(crate) struct Started {
    /// The reference is weak, because most tasks end before recovery looks, and their own threads should free them.
    pub info: Weak<RequestInfo>,
    /// Tells whether its acknowledgement has reached the broker.
    pub ack: AckProbe,
}

#[derive(Default)]
pub(crate) struct Starts {
    /// `None` unless recovery has called [`follow`](Self::follow).
    lists: Mutex<Option<Lists>>,
    /// Notified when `running` gets its first task, and for each task that joins `waiting`.
    pub(crate) changed: Notify,
}

#[derive(Default)]
struct Lists {
    may_withhold: bool,
    /// Tasks whose acknowledgements wait for their records. Dropping the [`Withheld`] sends the acknowledgement.
    waiting: Vec<(Arc<RequestInfo>, Withheld)>,
    /// Tasks that are acknowledged, and those of them that were delivered before.
    running: Vec<Started>,
    redelivered: Vec<Arc<RequestInfo>>,
}

impl Starts {
    /// Collects starts from now on. `may_withhold` lets acknowledgements wait for their records.
    pub(crate) fn follow(&self, may_withhold: bool) {
        *lock(&self.lists) = Some(Lists { may_withhold, ..Lists::default() });
    }

    pub(crate) fn close(&self) {
        *lock(&self.lists) = None;
    }

    /// Adds a task that is acknowledged.
    pub(super) fn add(&self, info: &Arc<RequestInfo>, ack: &AckHandle) {
        if let Some(Lists { running, redelivered, .. }) = &mut *lock(&self.lists) {
            running.extend(ack.probe().map(|ack| Started { info: Arc::downgrade(info), ack }));
            redelivered.extend(info.origin.redelivered.then(|| info.clone()));
            if running.len() <= 1 {
                self.changed.notify_one();
            }
        }
    }

    /// Keeps an acknowledgement back until the returned guard is dropped. `None` if that is off, or the task has no
    /// delivery.
    pub(super) fn withhold(&self, ack: &mut AckHandle) -> Option<Withheld> {
        let may_withhold = lock(&self.lists).as_ref().is_some_and(|lists| lists.may_withhold);
        (may_withhold && !ack.is_detached()).then(|| ack.withhold())
    }

    pub(super) fn add_waiting(&self, info: &Arc<RequestInfo>, ack: Withheld) {
        if let Some(lists) = &mut *lock(&self.lists) {
            lists.waiting.push((info.clone(), ack));
            self.changed.notify_one();
        }
    }

    pub(crate) fn take_waiting(&self) -> Vec<(Arc<RequestInfo>, Withheld)> {
        self.take(|lists| &mut lists.waiting)
    }

    pub(crate) fn take_running(&self) -> Vec<Started> {
        self.take(|lists| &mut lists.running)
    }

    pub(crate) fn take_redelivered(&self) -> Vec<Arc<RequestInfo>> {
        self.take(|lists| &mut lists.redelivered)
    }

    fn take<T>(&self, list: fn(&mut Lists) -> &mut Vec<T>) -> Vec<T> {
        lock(&self.lists).as_mut().map(list).map(std::mem::take).unwrap_or_default()
    }
}
