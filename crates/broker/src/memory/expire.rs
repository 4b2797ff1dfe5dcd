//! Messages and queues that expire in the broker in memory.

use tokio::time::Instant;

use super::queue_state::QueueState;
use super::state::State;
use crate::DeathReason;

impl State {
    /// Dead-letters expired messages, deletes expired queues, and sets the timer again.
    pub(super) fn expire(&mut self, now: Instant) {
        let due = |queue: &QueueState| queue.next_deadline().is_some_and(|deadline| deadline <= now);
        let names: Vec<_> =
            self.queues.iter().filter(|(_, queue)| due(queue)).map(|(name, _)| name.clone()).collect();
        for name in names {
            // A message that is dead-lettered into another queue expires there in the next round at the
            // earliest.
            let Some(queue) = self.queues.get_mut(&name) else { continue };
            let expired: Vec<_> = std::iter::from_fn(|| queue.pop_expired(now)).collect();
            let ended = queue.expires_at().is_some_and(|end| end <= now);
            for entry in expired {
                self.dead_letter(&name, entry, DeathReason::Expired);
            }
            if ended {
                self.delete_queue(&name);
            }
        }
        self.timer.send_replace(self.queues.values().filter_map(QueueState::next_deadline).min());
    }

    /// Makes the timer fire in time for a queue.
    pub(super) fn set_timer(&self, queue: &str) {
        let Some(deadline) = self.queues.get(queue).and_then(QueueState::next_deadline) else { return };
        self.timer.send_if_modified(|next| {
            let earlier = next.is_none_or(|next| deadline < next);
            if earlier {
                *next = Some(deadline);
            }
            earlier
        });
    }
}
