//! Carries out an exact limit. `../exact.rs` explains it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use amqprs::channel::QueueDeclareArguments;
use celeriac_broker::{Error, ExactPrefetch, Settlement};

use super::super::consumers::Consumer;
use super::super::exact;
use super::{ConsumingChannel, Limits};

/// How long a queue with messages may take to deliver them before the next queue gets the room.
const HEAD_START: Duration = Duration::from_millis(50);
/// For so long an empty queue is not counted again, or each short task would cost a request for every queue.
const STAYS_EMPTY: Duration = Duration::from_millis(250);

/// What the broker says of a queue.
pub(in crate::session) struct Counts {
    pub messages: u32,
    pub consumers: u32,
}

impl ConsumingChannel {
    pub async fn settle_exactly(
        self: &Arc<Self>,
        settlements: &[Settlement],
        limit: ExactPrefetch,
    ) -> Result<(), Error> {
        let mut limits = self.limits.lock().await;
        let (pausable, for_others) = (limit.pausable.clone(), limit.for_others);
        let (before, deadline) = (limits.exact.replace(limit), Instant::now() + Self::MAX_WAIT);
        if before.is_none_or(|before| before.pausable != pausable || before.for_others != for_others) {
            limits.pausable = pausable.clone();
            self.wait_for_in_flight(&pausable, |_| true, deadline).await?;
            self.pause_exactly(&pausable).await?;
            self.adapt_all(&mut limits, for_others).await?;
        }
        loop {
            let surplus = exact::surplus(&self.queues.lock(), settlements, self.room(&limits));
            let Some((queue, tag)) = surplus else { break };
            // Each of many empty queues may have an unused consumer, and counting them all would delay the settlements.
            let may_have_any = |consumer: &Consumer| {
                consumer.tag == tag && (pausable.len() == 1 || consumer.credit.has_delivered())
            };
            self.wait_for_in_flight(&pausable, may_have_any, deadline).await?;
            self.cancel(&queue, &tag).await?;
        }
        if !settlements.is_empty() {
            self.settle(settlements).await?;
        }
        self.fill(&mut limits).await
    }

    /// Has the exact limit apply to these queues, and to no others. A queue for which that changes loses its consumers.
    pub(super) async fn pause_exactly(&self, pausable: &[String]) -> Result<(), Error> {
        let mut ending = Vec::new();
        for (queue, consumers) in self.queues.lock().iter_mut() {
            if std::mem::replace(&mut consumers.is_exact, pausable.contains(queue)) != consumers.is_exact {
                ending
                    .extend(consumers.running().iter().map(|consumer| (queue.clone(), consumer.tag.clone())));
            }
        }
        for (queue, tag) in ending {
            self.cancel(&queue, &tag).await?;
        }
        Ok(())
    }

    /// Takes one message at most, so that the caller also learns whether the broker refuses its other queues.
    pub(super) async fn subscribe_exactly(&self, limits: &mut Limits, queue: &str) -> Result<(), Error> {
        if let Some(consumers) = self.queues.lock().get_mut(queue) {
            consumers.is_exact = true;
        }
        if self.room(limits) == 0 {
            return Ok(());
        }
        self.start(limits, queue, 1).await.map(drop)
    }

    pub async fn count(&self, queue: &str) -> Result<Counts, Error> {
        let mut arguments = QueueDeclareArguments::new(queue);
        arguments.passive(true);
        let found = self.ask("queue.declare", async |channel| channel.queue_declare(arguments).await).await?;
        let (_, messages, consumers) = found.unwrap_or_default();
        Ok(Counts { messages, consumers })
    }

    /// Starts consumers while there is room: first for the queues that have messages, in turn, and then for the others.
    async fn fill(&self, limits: &mut Limits) -> Result<(), Error> {
        let (paused, queues) = exact::paused(&self.queues.lock(), &limits.served);
        let mut empty = Vec::new();
        for queue in paused {
            let limit = exact::limit(self.room(limits), queues);
            let messages = if limit > 0 && queues > 1 { self.messages(limits, &queue).await? } else { 0 };
            if messages == 0 {
                empty.push(queue);
                continue;
            }
            let credit = self.start(limits, &queue, limit.min(messages.try_into().unwrap_or(limit))).await?;
            let _ = tokio::time::timeout(HEAD_START, credit.until_spent()).await;
            limits.served = queue;
        }
        for queue in empty {
            if let limit @ 1.. = exact::limit(self.room(limits), queues) {
                // A quorum queue takes back what is on its way to a consumer that ends, and counts that as a delivery.
                let limit = if queues > 1 { 1 } else { limit };
                self.start(limits, &queue, limit).await?;
            }
        }
        Ok(())
    }

    async fn messages(&self, limits: &mut Limits, queue: &str) -> Result<u32, Error> {
        limits.empty.retain(|_, since| since.elapsed() < STAYS_EMPTY);
        let messages =
            if limits.empty.contains_key(queue) { return Ok(0) } else { self.count(queue).await?.messages };
        if messages == 0 {
            limits.empty.insert(queue.to_owned(), Instant::now());
        }
        Ok(messages)
    }

    fn room(&self, limits: &Limits) -> u64 {
        let last_tag = limits.exact.as_ref().map_or(0, |exact| exact.last_tag);
        last_tag.saturating_sub(self.last_tag.load(Ordering::Relaxed))
    }
}
