//! What the delivery loop does when its queues change, or deliver nothing.

use std::sync::Arc;

use celeriac_broker::Error;

use super::DeliveryLoop;
use crate::request::{RequestInfo, Stage};
use crate::worker::consumer::Change;

impl DeliveryLoop {
    /// Applies a change by remote control.
    pub(super) async fn change(&mut self, change: Change) -> Result<(), Error> {
        match change {
            Change::AddQueue(queue) => {
                self.parts.subscriber.add(&*self.session, &queue).await?;
                self.window.read_queues();
            }
            Change::CancelQueue(queue) => {
                self.session.unsubscribe(&queue).await?;
                tracing::debug!("Canceled queue {queue}");
                self.window.read_queues();
            }
            // The prefetch limit is computed again after every event.
            Change::Concurrency => {}
            Change::RateLimit(task) => self.parts.submitter.change_rate(&task),
        }
        Ok(())
    }

    /// Subscribes to a queue again after the broker has cancelled the subscription.
    pub(super) async fn subscribe_again(&mut self, name: &str) -> Result<(), Error> {
        tracing::warn!("The broker cancelled the consumer of {name}; subscribing again");
        let queue = self.parts.subscriber.queues.lock().iter().find(|queue| queue.name() == name).cloned();
        let Some(queue) = queue else { return Ok(()) };
        // RabbitMQ 4.3 takes back messages that a consumer of a quorum queue has not settled in time, and
        // delivers them again. The messages of a deleted queue are gone.
        if self.parts.subscriber.connection.queue_len(name).await.is_ok() {
            // Only after a lost connection is a delivery recognized as that of a task which still runs.
            let is_taken = |info: &Arc<RequestInfo>| *info.origin.queue == *name && !info.is_settled();
            if self.parts.consumer.requests.at(Stage::Active).iter().any(is_taken) {
                return Err(Error::Lost(format!("the broker has taken back the running tasks of {name}")));
            }
            self.give_back();
        }
        let subscriber = &self.parts.subscriber;
        if subscriber.subscribe_or_forget(&*self.session, &queue).await? {
            subscriber.bind_delayed(&[queue]).await?;
        }
        Ok(())
    }

    /// Has the watchdog check the queues after a time without events. A worker with unsettled deliveries may
    /// get none for its prefetch limit, unless these wait for their ETA.
    pub(super) async fn check_queues(&mut self) -> Result<(), Error> {
        let (held, waiting) = (self.sessions.held(), self.waiting());
        let is_full = !self.exempts_eta && held >= usize::from(u16::MAX);
        if held + self.sessions.running() + waiting.limited.permits > waiting.scheduled
            || is_full
            || self.window.orphans.count() != (0, 0)
        {
            return Ok(());
        }
        self.parts.watchdog.check(&self.parts.subscriber.queue_lengths().await, waiting.scheduled == 0)
    }
}
