//! Publishes the message of a task with retries, declares what its route needs, and sends the event `task-sent`.

use std::time::Duration;

use celeriac_broker::backoff::Backoff;
use celeriac_broker::{Address, Error, Exchange, Published, StandardFeature};
use celeriac_protocol::{Map, Message, TaskMessage};

use super::Producer;
use crate::error::SendError;
use crate::observe::spans::OptionalSpan;
use crate::publish::route::Route;
use crate::publish::{sends, sent_event};
use crate::task::Failure;

impl Producer {
    pub(super) async fn deliver(&self, route: Route, task: TaskMessage) -> Result<(), SendError> {
        self.deliver_within(self.settings.max_retries, route, task).await
    }

    pub(super) async fn deliver_within(
        &self,
        max_retries: u32,
        route: Route,
        task: TaskMessage,
    ) -> Result<(), SendError> {
        if let Some(testing) = &self.testing {
            testing.record(&task, &route.address).await;
        }
        self.deliver_unrecorded(max_retries, route, task).await
    }

    pub(super) async fn deliver_unrecorded(
        &self,
        max_retries: u32,
        route: Route,
        mut task: TaskMessage,
    ) -> Result<(), SendError> {
        let event = self.sent_event(&task, &route.address);
        let span = OptionalSpan::sending(&mut task, &route.address);
        let published = self.publish(&route, task.into_message(), max_retries).await;
        published.inspect_err(|error| span.record(|span| span.set_failure(&Failure::from_error(error))))?;
        self.announce(event).await;
        Ok(())
    }

    /// The fields of `task-sent`, if that is sent.
    pub(super) fn sent_event(&self, task: &TaskMessage, address: &Address) -> Option<Map> {
        let is_sent = self.settings.sent_events.is_some()
            && self.control_publisher().transport().supports(StandardFeature::Broadcast);
        is_sent.then(|| sent_event::fields(&task.headers, address))
    }

    pub(super) async fn announce(&self, sent_event: Option<Map>) {
        if let Some((events, fields)) = self.settings.sent_events.as_ref().zip(sent_event) {
            sent_event::publish(self.control_publisher(), events, &self.settings.origin, &self.clock, fields)
                .await;
        }
    }

    async fn publish(&self, route: &Route, message: Message, max_retries: u32) -> Result<(), SendError> {
        sends::add(); // tells the running tasks that they may have sent a message
        let (mut backoff, mut tries) = (publish_backoff(), 0);
        loop {
            match self.attempt(route, message.clone()).await {
                Ok(Published::Accepted) => return Ok(()),
                Ok(Published::Returned) => {
                    let queue = format!("the queue {}", route.address.routing_key);
                    return Err(SendError::Broker(Error::NotFound(queue)));
                }
                Err(error) if error.is_recoverable() && tries < max_retries => {
                    tracing::debug!("cannot send yet: {error}");
                    tries += 1;
                    tokio::time::sleep(backoff.pause()).await;
                }
                Err(error) => return Err(SendError::Broker(error)),
            }
        }
    }

    async fn attempt(&self, route: &Route, message: Message) -> Result<Published, Error> {
        if let Some(address) = self.delayed_address(route).await? {
            return match self.publisher.publish(address, message).await {
                // The exchange was deleted: the next attempt declares it again.
                Err(Error::NotFound(reason)) => Err(Error::Lost(reason)),
                published => published,
            };
        }
        match &route.queue {
            Some(queue) => self.publisher.publish_to(queue, &route.address, message).await,
            None => {
                self.declare_bindings(&route.address).await?;
                self.publisher.publish(&route.address, message).await
            }
        }
    }

    /// Declares what the broker needs to hold a task until its ETA, and returns the address for that.
    pub(super) async fn delayed_address<'a>(&self, route: &'a Route) -> Result<Option<&'a Address>, Error> {
        let Some(delayed) = &route.delayed else { return Ok(None) };
        if let Some(queue) = &route.queue {
            self.publisher.declare(queue).await?;
        }
        self.delays.address(&self.publisher, delayed).await
    }

    /// Declares the known queues and the default one (`queue(None)`) if they are bound to this address. Where the
    /// broker stores no bindings, the sender needs them to route the message itself.
    async fn declare_bindings(&self, address: &Address) -> Result<(), Error> {
        if self.publisher.transport().supports(StandardFeature::StoredBindings) {
            return Ok(());
        }
        let is_addressed = |exchange: &Exchange, key: &str| {
            exchange.name == address.exchange && exchange.kind.matches(key, &address.routing_key)
        };
        let queues = &self.settings.queues;
        for queue in queues.known.iter().chain([&queues.queue(None)]) {
            if is_addressed(&queue.exchange, &queue.routing_key)
                || queue.bindings.iter().any(|(exchange, key)| is_addressed(exchange, key))
            {
                self.publisher.declare(&queue.topology()).await?;
            }
        }
        Ok(())
    }
}

/// The pauses between attempts. They resemble kombu's default, which tries again at once and then waits 0.2 s longer each time.
pub(super) fn publish_backoff() -> Backoff {
    Backoff::new(Duration::from_millis(100), Duration::from_secs(1))
}
