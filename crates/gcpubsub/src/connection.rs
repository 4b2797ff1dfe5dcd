//! A connection: one gRPC channel, with its sessions, which consume queues, and its publisher.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::leased::Sessions;
use celeriac_broker::{
    Address, Binding, Connection, Envelope, Error, Inbox, IoRuntime, Prefetch, Published, Session, Topology,
};
use celeriac_protocol::Message;
use prost::Message as _;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use uuid::Uuid;

use crate::api::{PubsubMessage, Subscription};
use crate::client::Client;
use crate::names::{self, ONLY_FOR, ROUTING_KEY};
use crate::options::{NAME, Options};
use crate::publisher::{MAX_BYTES, Publisher};
use crate::resources::{Resources, unsupported};
use crate::subscriber::{Subscriber, Subscribers};

/// The runtime for all calls, so that leases are extended even while tasks block the program's threads.
pub(crate) static IO: IoRuntime = IoRuntime::new("celeriac-pubsub", None);

/// How long a shutdown waits for a pull. The messages of a slower pull are redelivered when their lease ends.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The service's limit for the value of an attribute, in bytes.
const MAX_ATTRIBUTE: usize = 1024;

pub(crate) struct PubsubConnection {
    resources: Arc<Resources>,
    publisher: Publisher,
    sessions: Sessions,
}

impl PubsubConnection {
    /// Call this on [`IO`].
    pub(crate) async fn open(options: Options) -> Result<Self, Error> {
        let client = Arc::new(Client::connect(options).await?);
        let resources = Arc::new(Resources::new(client.clone()));
        let subscribers = Arc::new(Subscribers(resources.clone()));
        let sessions = Sessions::new(NAME, Handle::current(), subscribers, CLOSE_TIMEOUT);
        Ok(PubsubConnection { resources, publisher: Publisher::start(client), sessions })
    }

    /// The topics and subscriptions, or an error if the connection is closed.
    fn resources(&self) -> Result<Arc<Resources>, Error> {
        self.sessions.check().map(|()| self.resources.clone())
    }

    /// Starts to delete the subscriptions that this connection has created for fanout exchanges.
    fn clean_up(&self) -> Option<JoinHandle<()>> {
        let resources = self.resources.clone();
        Some(IO.handle().ok()?.spawn(async move { resources.close().await }))
    }

    async fn fetch(&self, queue: &str) -> Result<Arc<Subscription>, Error> {
        let (resources, queue) = (self.resources()?, queue.to_owned());
        IO.run(async move { resources.fetch(&queue).await }).await
    }

    /// The topic and the attributes that take a message to an address. Without an exchange, the routing key names a
    /// queue: the message goes to the topic of its subscription, and `NotFound` means that it has none.
    async fn route(&self, address: &Address) -> Result<(String, BTreeMap<String, String>), Error> {
        let Address { exchange, routing_key, .. } = address;
        let mut attributes = BTreeMap::from([(ROUTING_KEY.to_owned(), routing_key.clone())]);
        if !exchange.is_empty() {
            return Ok((self.resources.client.options.topic_path(exchange), attributes));
        }
        let subscription = match self.resources.cached(routing_key) {
            Some(subscription) => subscription,
            None => self.fetch(routing_key).await?,
        };
        // The message must pass the filter. `ONLY_FOR` makes other queues with the same filter discard it.
        if let Some(key) = names::filtered_key(&subscription.filter) {
            attributes.insert(ROUTING_KEY.to_owned(), key.to_owned());
            attributes.insert(ONLY_FOR.to_owned(), subscription.name.clone());
        }
        Ok((subscription.topic.clone(), attributes))
    }
}

impl Drop for PubsubConnection {
    fn drop(&mut self) {
        self.clean_up();
    }
}

#[async_trait]
impl Connection for PubsubConnection {
    async fn declare(&self, topology: &Topology) -> Result<(), Error> {
        let (resources, topology) = (self.resources()?, topology.clone());
        IO.run(async move { resources.declare(&topology).await }).await
    }

    fn binds_existing_queues(&self) -> bool {
        false
    }

    async fn publish(&self, address: &Address, message: Message) -> Result<Published, Error> {
        let resources = self.resources()?;
        // A subscription that was not seen for some time may have expired, and its messages would be lost.
        if !resources.unchecked(address).is_empty() {
            let address = address.clone();
            IO.run(async move { resources.restore_expired(&address).await }).await?;
        }
        // The service would refuse the whole batch that contains this message.
        if address.routing_key.len() > MAX_ATTRIBUTE {
            return Err(unsupported("publish with a routing key of more than 1024 bytes"));
        }
        let (topic, attributes) = match self.route(address).await {
            Err(Error::NotFound(_)) if address.mandatory => return Ok(Published::Returned),
            Err(Error::NotFound(_)) => return Ok(Published::Accepted),
            route => route?,
        };
        let envelope = Envelope {
            message,
            exchange: address.exchange.clone(),
            routing_key: address.routing_key.clone(),
            redelivered: false,
            delivery_tag: Uuid::new_v4().to_string(),
        };
        let data = envelope.encode().map_err(Error::unfit)?.into();
        let message = PubsubMessage { data, attributes, message_id: String::new() };
        if message.encoded_len() > MAX_BYTES {
            return Err(Error::TooLarge { size: message.encoded_len(), limit: MAX_BYTES });
        }
        self.publisher.publish(topic, message).await.map(|()| Published::Accepted)
    }

    async fn open_session(&self, prefetch: Prefetch) -> Result<(Arc<dyn Session>, Inbox), Error> {
        self.sessions.open(prefetch)
    }

    async fn queue_len(&self, queue: &str) -> Result<u64, Error> {
        // Pub/Sub cannot count, so this only tells a missing queue from an existing one. The cache comes first, because
        // workers ask regularly and the service has a low quota for looking up subscriptions.
        if self.resources()?.cached(queue).is_none() {
            self.fetch(queue).await?;
        }
        Err(unsupported("count the messages of a queue"))
    }

    async fn purge(&self, queue: &str) -> Result<u64, Error> {
        let opening = Subscriber::open(self.resources()?, queue.to_owned());
        IO.run(async move { opening.await?.purge().await }).await
    }

    async fn delete_queue(&self, queue: &str) -> Result<(), Error> {
        let (resources, queue) = (self.resources()?, queue.to_owned());
        IO.run(async move { resources.delete(&queue).await }).await
    }

    async fn bindings(&self) -> Result<Vec<Binding>, Error> {
        Err(unsupported("list bindings"))
    }

    async fn closed(&self) -> Error {
        self.sessions.closed().await
    }

    async fn close(&self) {
        self.sessions.close().await;
        if let Some(cleaning) = self.clean_up() {
            let _ = cleaning.await;
        }
    }
}
