//! The producer: it turns calls into messages, and publishes them. Clients, schedulers and workers all send by it.

mod deliver;
mod failed;
mod message;
mod transaction;

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Address, Error, PublisherConnection, QueueKind, Topology, Transport};
use celeriac_protocol::{LamportClock, Message, TaskMessage};
use chrono::{DateTime, Utc};
use futures_util::future::BoxFuture;

use super::call::{Call, CallOptions};
use super::delay::Delays;
use super::priorities::IgnoredPriorities;
use super::route::Route;
use super::router::Router;
use super::testing::Testing;
use crate::error::SendError;
use crate::failed::FailedStore;
use crate::observe::spans::OptionalSpan;
use crate::request::Origin;
use crate::settings::producer::ProducerSettings;

pub struct Producer {
    publisher: Arc<PublisherConnection>,
    /// The connection to the broker of `celeriac_control_url`.
    control: Option<Arc<PublisherConnection>>,
    settings: ProducerSettings,
    clock: Arc<LamportClock>,
    delays: Delays,
    pub(super) router: Router,
    testing: Option<Testing>,
    /// Set for a Rust program. A Python app gets no warning that Celery does not give.
    ignored_priorities: Option<IgnoredPriorities>,
}

/// A send that happens when it is awaited.
type Sending = BoxFuture<'static, Result<(), SendError>>;

#[derive(PartialEq)]
enum Sender {
    Caller,
    /// Nobody waits for the results of periodic calls. They would pile up in a queue without workers, so the broker may
    /// drop them when they expire.
    Scheduler,
}

impl Producer {
    pub fn new(publisher: Arc<PublisherConnection>, settings: ProducerSettings) -> Self {
        let capabilities = publisher.transport().capabilities();
        // The type of the exchange for `task-sent` depends on the broker.
        let sent_events = settings.sent_events.map(|events| events.suited(capabilities));
        let settings = ProducerSettings { sent_events, ..settings };
        Producer {
            delays: Delays::new(capabilities),
            router: Router::default(),
            publisher,
            control: None,
            testing: None,
            ignored_priorities: None,
            settings,
            clock: Arc::default(),
        }
    }

    /// Sets a second broker for events, remote control and gossip (`celeriac_control_url`). A worker with this
    /// producer receives them from there too.
    #[must_use]
    pub fn control_broker(mut self, transport: Arc<dyn Transport>) -> Self {
        let events = self.settings.sent_events.take();
        self.settings.sent_events = events.map(|events| events.suited(transport.capabilities()));
        self.control = Some(Arc::new(PublisherConnection::new(transport)));
        self
    }

    /// Sets the type of the queues in which RabbitMQ holds the calls of quorum queues until their ETA
    /// (`broker_native_delayed_delivery_queue_type`). The default is quorum queues; existing queues keep
    /// their type.
    #[must_use]
    pub fn delayed_queue_kind(mut self, kind: QueueKind) -> Self {
        self.delays.kind = kind;
        self
    }

    /// Sets the router, which adds a task's own options and its route to each call. It also turns on the warnings about
    /// priorities that the broker ignores.
    #[must_use]
    pub fn route_by(mut self, router: Router) -> Self {
        self.router = router;
        self.ignored_priorities = Some(IgnoredPriorities::default());
        self
    }

    /// Lets this producer and its workers follow tokio's clock. `record` gets each task before it is sent, with the time.
    #[must_use]
    pub fn for_tests(
        mut self,
        record: impl Fn(&TaskMessage, &Address, DateTime<Utc>) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) -> Self {
        self.testing = Some(Testing::new(Box::new(record)));
        self
    }

    pub fn is_for_tests(&self) -> bool {
        self.testing.is_some()
    }

    /// In a test, keeps revoked ids for workers that have not started. Returns all of them.
    pub fn revoked_in_test(&self, more: &[String]) -> Vec<String> {
        self.testing.as_ref().map(|testing| testing.revoke(more)).unwrap_or_default()
    }

    /// In a test, moves [`now`](Self::now) ahead.
    pub(crate) fn skip_in_test(&self, time: Duration) {
        self.testing.iter().for_each(|testing| testing.skip(time));
    }

    /// Makes the message of a call that a test's app holds until a commit. Returns the message, its address, and what to
    /// await to send it. That does not pass it to `record`.
    ///
    /// # Errors
    /// [`SendError::Encode`].
    pub fn postpone_in_test(
        self: &Arc<Self>,
        id: String,
        call: Call,
    ) -> Result<(TaskMessage, Address, Sending), SendError> {
        let (task, route) = self.message(id, call, Sender::Caller)?;
        let (producer, copy, address) = (self.clone(), task.clone(), route.address.clone());
        let send =
            async move { producer.deliver_unrecorded(producer.settings.max_retries, route, task).await };
        Ok((copy, address, Box::pin(send)))
    }

    /// The time by which ETAs and expiry times are set and checked.
    pub fn now(&self) -> DateTime<Utc> {
        self.testing.as_ref().map_or_else(Utc::now, Testing::now)
    }

    /// The failed tasks that any worker has kept.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if neither broker can keep them.
    pub fn failed_store(&self) -> Result<FailedStore, Error> {
        FailedStore::on([&self.publisher, self.control_publisher()])
    }

    /// Sends a message to a queue that exists, and to no other.
    ///
    /// # Errors
    /// [`SendError::Broker`], also if there is no such queue.
    pub async fn send_to_queue(&self, queue: &str, task: TaskMessage) -> Result<(), SendError> {
        self.deliver(Route::to_existing(queue), task).await
    }

    pub fn publisher(&self) -> &Arc<PublisherConnection> {
        &self.publisher
    }

    /// The connection for events, remote control and gossip. Without a [second broker](Self::control_broker), it
    /// is the [`publisher`](Self::publisher).
    pub fn control_publisher(&self) -> &Arc<PublisherConnection> {
        self.control.as_ref().unwrap_or(&self.publisher)
    }

    pub(crate) fn control_transport(&self) -> Option<&Arc<dyn Transport>> {
        self.control.as_ref().map(|control| control.transport())
    }

    /// Closes its connections. The next call opens them again.
    pub async fn close(&self) {
        self.publisher.close().await;
        self.control_publisher().close().await;
    }

    pub fn settings(&self) -> &ProducerSettings {
        &self.settings
    }

    pub fn clock(&self) -> &Arc<LamportClock> {
        &self.clock
    }

    /// Sends a call with this id, and returns when the broker has confirmed it.
    ///
    /// # Errors
    /// [`SendError::Encode`]: nothing was sent. [`SendError::Broker`]: after the retries, it may or may not
    /// have been sent.
    pub async fn send(&self, id: String, call: Call) -> Result<(), SendError> {
        let (message, route) = self.message(id, call, Sender::Caller)?;
        self.deliver(route, message).await
    }

    /// Makes the message of a periodic call, for a scheduler that publishes it by itself. Returns what must be declared, the address,
    /// the message, and what to await once the broker has it.
    pub async fn prepare(
        self: &Arc<Self>,
        id: String,
        call: Call,
    ) -> Result<(Topology, Address, Message, impl Future<Output = ()> + Send + use<>), SendError> {
        let (mut task, route) = self.message(id, call, Sender::Scheduler)?;
        let (producer, event) = (self.clone(), self.sent_event(&task, &route.address));
        // The span only adds the tracing headers to the message, and ends at once.
        drop(OptionalSpan::sending(&mut task, &route.address));
        let address = self.delayed_address(&route).await.map_err(SendError::Broker)?;
        let address = address.unwrap_or(&route.address).clone();
        let announce = async move { producer.announce(event).await };
        Ok((route.queue.unwrap_or_default(), address, task.into_message(), announce))
    }

    /// Publishes a received task message again, to where it came from.
    pub(crate) async fn forward(&self, origin: &Origin, mut task: TaskMessage) -> Result<(), SendError> {
        let queue = self.settings.queues.queue(Some(&origin.queue)).queue;
        let delayed = self.delays.of(&queue, &mut task); // the route by which RabbitMQ holds it until its ETA
        let address = Address::exchange(&origin.exchange, &origin.routing_key);
        self.deliver(Route { address, queue: None, delayed }, task).await
    }

    /// Publishes a received task message to another queue.
    pub(crate) async fn move_to(&self, queue: &str, task: TaskMessage) -> Result<(), SendError> {
        let mut options = CallOptions { queue: Some(queue.to_owned()), ..CallOptions::default() };
        self.deliver(self.route(&mut options), task).await
    }

    /// Sends a copy of a message that this worker still holds unsettled. There is no retry, because each attempt may
    /// leave a copy.
    pub(crate) async fn copy_to(&self, queue: &str, task: TaskMessage) -> Result<(), SendError> {
        self.deliver_within(/* max_retries */ 0, Route::to_existing(queue), task).await
    }
}

/// The time to live of a message. RabbitMQ refuses more than about 49 days; such a task expires at the worker
/// instead.
pub(crate) fn expiration(left: Duration) -> Option<String> {
    let millis = u32::try_from(left.as_millis()).ok()?;
    Some(millis.max(1).to_string())
}
