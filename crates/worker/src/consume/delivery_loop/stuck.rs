//! Leaves the queues to other workers while all slots are stuck because the log's output, a pipe or a disk, takes
//! nothing.
//!
//! Celery's worker blocks as a whole then. It takes nothing more from Redis, and RabbitMQ takes its messages back after
//! the missed heartbeats. This one stays alive, so it has to return them itself.

use std::time::Duration;

use celeriac_broker::{Error, Inbox};
use tokio::time::Instant;

use super::DeliveryLoop;
use crate::base::spool::OUTPUT;

/// The pool is stuck when no task has started for this time.
const STUCK_AFTER: Duration = Duration::from_secs(5);
/// The same on RabbitMQ, which pushes deliveries. A returned message can expire, so it is held as long as by Celery.
const PUSHED_STUCK_AFTER: Duration = Duration::from_secs(120);
const CHECK: Duration = Duration::from_millis(500);

impl DeliveryLoop {
    /// Leaves the queues when the pool is stuck, and returns to them afterwards. Returns when the next check is due.
    pub(super) async fn check_log(&mut self, inbox: &mut Inbox) -> Result<Option<Instant>, Error> {
        let is_full = || self.consumer.pool.executor.load() >= self.dispatcher.machine.facts.slots;
        if !(OUTPUT.is_behind() && is_full()) {
            if std::mem::take(&mut self.open.stuck).has_left {
                self.return_to_queues().await?;
            }
            return Ok(None);
        }
        let (started, now, stuck) =
            (self.consumer.counters.started.value(), Instant::now(), &mut self.open.stuck);
        // The time starts anew if the count of started tasks has changed, or the log is behind but has not stalled.
        stuck.since.take_if(|(before, _)| *before != started || !OUTPUT.has_stalled());
        let (_, since) = *stuck.since.get_or_insert((started, now));
        let is_pushed = self.consumer.broker.transport.quirks().pushes_deliveries;
        let stuck_after = if is_pushed { PUSHED_STUCK_AFTER } else { STUCK_AFTER };
        if now - since >= stuck_after && !std::mem::replace(&mut stuck.has_left, true) {
            self.leave_queues(inbox).await?;
        }
        Ok(Some(now + CHECK))
    }

    /// Unsubscribes and returns the waiting tasks, unless a queue must keep its consumer, as an auto-delete queue must.
    async fn leave_queues(&mut self, inbox: &mut Inbox) -> Result<(), Error> {
        let queues = self.consumer.queues.all();
        if !queues.iter().all(|queue| self.types.rules(queue, self.open.sharing).can_pause) {
            return Ok(());
        }
        tracing::warn!("The log has stalled and no slot is free: waiting tasks return to their queues");
        // Pending fetches and replacements of consumers end first, since a late one would bring new deliveries.
        self.finish_requests().await?;
        for queue in &queues {
            self.session.unsubscribe(queue.name()).await?;
        }
        // The dispatch machine gets the deliveries left in the inbox, so that `give_back` requeues them too.
        self.take(&mut std::iter::from_fn(|| inbox.try_recv().ok()).collect()).await?;
        queues.iter().for_each(|queue| self.unsubscribed(queue.name()));
        self.step().await?;
        self.give_back();
        Ok(())
    }

    async fn return_to_queues(&mut self) -> Result<(), Error> {
        self.prepare_subscription().await?;
        for queue in self.consumer.queues.all() {
            if !self.open.queues.contains_key(queue.name())
                && self.subscriber.subscribe_or_forget(&*self.session, &queue).await?
            {
                self.subscribed(&queue);
            }
        }
        Ok(())
    }
}
