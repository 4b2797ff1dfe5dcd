//! The state that a session shares with the callback of its channel, which learns of consumers that the broker ends.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

use celeriac_broker::Event;
use celeriac_broker::lock::lock;
use tokio::sync::mpsc;

use super::consumers::Consumers;
use super::deliveries::LastTag;

/// The queues that a session consumes, with their consumers.
#[derive(Default)]
pub(super) struct ConsumedQueues {
    by_name: Mutex<HashMap<String, Consumers>>,
    /// Whether the broker has ended consumers that are not cancelled yet.
    pub have_ended: AtomicBool,
    pub last_tag: LastTag,
}

impl ConsumedQueues {
    pub(super) fn lock(&self) -> MutexGuard<'_, HashMap<String, Consumers>> {
        lock(&self.by_name)
    }

    /// Notes that the broker has ended a consumer, and reports its queue if that was consumed until now.
    pub(super) fn ended_by_broker(&self, tag: &str, events: &mpsc::UnboundedSender<Event>) {
        for (queue, consumers) in self.lock().iter_mut() {
            if consumers.ended_by_broker(tag, self.last_tag.load(Ordering::Relaxed)) {
                self.have_ended.store(true, Ordering::Relaxed);
                let _ = events.send(Event::Cancelled { queue: queue.clone() });
            }
        }
    }
}
