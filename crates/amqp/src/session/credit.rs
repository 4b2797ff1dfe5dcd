//! Counts how many more messages the broker may send to a consumer.

use std::collections::VecDeque;
use std::sync::Mutex;

use celeriac_broker::Settlement;
use celeriac_broker::lock::lock;
use tokio::sync::watch;

/// The limit of a consumer less its unsettled deliveries. A consumer without a limit has no credit, and keeps no tags.
#[derive(Default)]
pub(super) struct Credit {
    limit: usize,
    /// The tags of its unsettled deliveries, in ascending order.
    unsettled: Mutex<VecDeque<u64>>,
    /// Wakes `until_spent` after each delivery.
    has_delivered: watch::Sender<()>,
}

impl Credit {
    pub(super) fn new(limit: u16) -> Self {
        Credit { limit: limit.into(), ..Credit::default() }
    }

    pub(super) fn left(&self) -> usize {
        self.limit.saturating_sub(lock(&self.unsettled).len())
    }

    /// Waits until the consumer is at its limit, so that no message can be on its way to it.
    pub(super) async fn until_spent(&self) {
        let _ = self.has_delivered.subscribe().wait_for(|_| self.left() == 0).await;
    }

    /// Counts deliveries that have arrived.
    pub(super) fn spend(&self, tags: impl Iterator<Item = u64>) {
        if self.limit > 0 {
            lock(&self.unsettled).extend(tags);
            self.has_delivered.send_replace(());
        }
    }

    /// Gives back the credit of settled deliveries. The tags of other consumers are ignored.
    pub(super) fn settle(&self, settlements: &[Settlement]) {
        let tags = &mut *lock(&self.unsettled);
        for settlement in settlements {
            match *settlement {
                Settlement::AckThrough(last) => drop(tags.drain(..tags.partition_point(|tag| *tag <= last))),
                Settlement::Ack(tag)
                | Settlement::Keep(tag)
                | Settlement::Requeue(tag)
                | Settlement::Reject(tag) => {
                    if let Ok(index) = tags.binary_search(&tag) {
                        tags.remove(index);
                    }
                }
            }
        }
    }
}
