//! Fills the prefetch count where a consumer of RabbitMQ is never replaced by one with a higher limit.
//!
//! Such a consumer keeps the limit with which it has started, unless all queues of the channel share one. Countdowns
//! may fill that limit, and the pool may outgrow it. Celery's worker stalls then. This one *fetches* the missing
//! messages one by one, outside the consumer. That needs no second consumer, and cancels none: after a node's crash, a
//! quorum queue would not take back the deliveries of a cancelled one.
//!
//! A consumer's *credit* is the unused part of its limit, and the *usable* part is what countdowns and other exempt
//! tasks do not fill. The *counted* tasks are those that the prefetch count limits.

use std::time::Duration;

use celeriac_broker::SharedPrefetch;
use tokio::time::Instant;

use super::Machine;
use crate::dispatch::{Action, Broker, QueueId, State, Task};

/// The pause after a fetch that has emptied the queue.
const PAUSE: Duration = Duration::from_millis(250);
/// The most messages of one fetch.
const BATCH: usize = 256;

impl<T: Task> Machine<T> {
    /// Whether the queues share their limit, as far as the deliveries have shown that.
    pub(crate) fn sharing(&self) -> SharedPrefetch {
        self.link.channel.sharing
    }

    /// Fetches for each queue whose consumer is full although the prefetch count is not. Returns when the next fetch is due.
    pub(super) fn refill(&mut self) -> Option<Instant> {
        let sharing = self.sharing();
        // `Broker::Credit` is a broker that gives each consumer a fixed limit, as RabbitMQ does.
        if self.rules.broker != Broker::Credit || sharing == SharedPrefetch::Yes {
            return None;
        }
        // The worker has asked for a shared limit, but RabbitMQ may apply it to each consumer without saying so.
        let is_unsure = sharing == SharedPrefetch::Perhaps;
        // Only a shared limit that has grown lets a consumer exceed the one that it has started with.
        if is_unsure && self.queues.values().any(|queue| queue.current.unsettled() > queue.limit) {
            self.link.channel.sharing = SharedPrefetch::Yes;
            return None;
        }
        let (prefetch_count, mut next) = (self.window().unwrap_or(self.facts.slots), None);
        let free_slots = self.free();
        for (id, queue) in &mut self.queues {
            // Adaptive delivery replaces the consumer instead, unless the queue may be a quorum queue (`may_strand`).
            // Streams and single active consumers (`is_ordered`) allow no fetch.
            let may_fetch = (self.rules.is_standard() || queue.rules.may_strand) && !queue.rules.is_ordered;
            // If the limit is shared, the tasks of the other queues count too.
            let held = if is_unsure { self.session.counted() } else { queue.all.counted() };
            let mut missing = prefetch_count.saturating_sub(held);
            if !self.rules.fetches_past_countdowns {
                missing = missing.saturating_sub(queue.all[State::Scheduled]);
            } else if self.rules.is_standard() {
                // Celery leaves the places of countdowns unused. They are filled only for free slots, because a task
                // that waited in one could expire there. The places of countdowns that can expire stay unused.
                let for_slots = free_slots.min(missing.saturating_sub(queue.expiring));
                missing = missing.saturating_sub(queue.all[State::Scheduled]).max(for_slots);
            }
            if queue.usable() >= prefetch_count {
                queue.full_since = None;
            }
            if !may_fetch || queue.is_changing || queue.credit() > 0 || missing == 0 {
                continue;
            }
            // If the limit is shared after all, the missing messages are on their way, so the fetch waits for them.
            let since = *queue.full_since.get_or_insert(self.facts.now);
            let awaited = is_unsure.then(|| since + PAUSE + self.facts.round_trip);
            if let Some(at) = awaited.max(queue.fetch_at).filter(|at| *at > self.facts.now) {
                next = next.into_iter().chain([at]).min();
                continue;
            }
            queue.is_changing = true;
            // After a fetch that emptied the queue, one message is enough to test it.
            let most = if queue.fetch_at.is_some() { 1 } else { BATCH };
            self.actions.push_back(Action::Fetch(*id, missing.min(most)));
        }
        next
    }

    pub(super) fn fetched(&mut self, id: QueueId, has_more: bool) {
        if let Some(queue) = self.queues.get_mut(&id) {
            queue.is_changing = false;
            queue.fetch_at = (!has_more).then_some(self.facts.now + PAUSE);
        }
    }
}
