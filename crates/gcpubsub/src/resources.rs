//! Exchanges as topics, and queues as subscriptions (`Channel._queue_bind`).
//!
//! | kind of queue | its subscription |
//! |---|---|
//! | *shared*, for tasks | is read by all workers, and expires only if the URL sets `expiration_seconds` |
//! | *private*, for replies | has a single reader, and is deleted when that reader stops |
//! | of a *fanout* exchange | belongs to one connection, and is deleted when the connection closes |
//!
//! The last two are *temporary*.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use celeriac_broker::leased::Routes;
use celeriac_broker::lock::lock;
use celeriac_broker::{Address, Binding, Error, ExchangeKind, Queue, QueueKind, Topology};
use futures_util::future::join_all;
use uuid::Uuid;

use crate::api::{
    self, ExpirationPolicy, FieldMask, Resource, SeekRequest, Subscription, Topic, UpdateSubscriptionRequest,
};
use crate::client::Client;
use crate::names;
use crate::options::NAME;
use crate::routing::Routed;

/// The shortest and the longest time that the service can keep a message.
const RETENTION: (Duration, Duration) = (Duration::from_secs(600), Duration::from_secs(31 * 86_400));
/// A temporary subscription that cannot be deleted in this time is left to expire.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How often per `expiration_seconds` a publisher checks that a subscription exists: every five minutes by default.
const EXPIRY_CHECKS: u32 = 288;
/// The topic of all private queues without an exchange. Topics do not expire, so one for each would pile up.
const REPLIES: &str = "celeriac.replies";
/// The most subscriptions to cache. A limit is needed because each client has its own queue for results.
const MAX_CACHED: usize = 10_000;

/// The topics and subscriptions, as one connection knows them.
pub(crate) struct Resources {
    pub client: Arc<Client>,
    /// Makes the subscriptions of fanout exchanges unique.
    id: Uuid,
    known: Mutex<Known>,
    /// Makes concurrent messages share one check for expiry.
    checking: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Known {
    exchanges: Routes,
    /// The names of the queues of these two kinds.
    fanout: HashSet<String>,
    private: HashSet<String>,
    /// The bindings of the shared queues, and when their subscriptions were last seen.
    shared: HashMap<String, (Binding, Instant)>,
    cache: HashMap<String, Arc<Subscription>>,
}

impl Resources {
    pub(crate) fn new(client: Arc<Client>) -> Self {
        Resources { client, id: Uuid::new_v4(), known: Mutex::default(), checking: ().into() }
    }

    pub(crate) async fn declare(&self, topology: &Topology) -> Result<(), Error> {
        check(topology)?;
        let exchanges = topology.exchanges.clone();
        self.known().exchanges.declare(&Topology { exchanges, ..Topology::default() })?;
        let private = topology.queues.iter().filter(|queue| is_private(queue));
        self.known().private.extend(private.map(|queue| queue.name.clone()));
        for exchange in &topology.exchanges {
            self.declare_topic(&exchange.name, exchange.kind).await?;
        }
        for binding in &topology.bindings {
            let kind = self.known().exchanges.kind(&binding.exchange)?;
            self.bind(binding, kind).await?;
        }
        for queue in &topology.queues {
            if !topology.bindings.iter().any(|binding| binding.queue == queue.name) {
                self.declare_unbound(queue).await?;
            }
            if queue.kind == QueueKind::Quorum
                || queue.max_priority.is_some()
                || queue.dead_letter_exchange.is_some()
            {
                tracing::warn!(
                    "Pub/Sub ignores the type, priorities and dead-letter exchange of {}",
                    queue.name
                );
            }
        }
        Ok(())
    }

    /// The bindings of the shared queues at this address that have not been checked recently.
    pub(crate) fn unchecked(&self, address: &Address) -> Vec<Binding> {
        let is_addressed = |binding: &Binding| match address.exchange.as_str() {
            "" => binding.queue == address.routing_key,
            exchange => binding.exchange == exchange && binding.routing_key == address.routing_key,
        };
        let known = self.known();
        let due = known
            .shared
            .values()
            .filter(|(binding, checked)| is_addressed(binding) && !self.is_recent(*checked));
        due.map(|(binding, _)| binding.clone()).collect()
    }

    /// Declares the [unchecked](Self::unchecked) queues again. A subscription expires without consumers, and its topic
    /// then accepts messages that reach nobody.
    pub(crate) async fn restore_expired(&self, address: &Address) -> Result<(), Error> {
        let _only_check = self.checking.lock().await;
        for binding in self.unchecked(address) {
            self.declare_topic(&binding.exchange, ExchangeKind::Direct).await?;
            self.bind(&binding, ExchangeKind::Direct).await?;
        }
        Ok(())
    }

    pub(crate) async fn fetch(&self, queue: &str) -> Result<Arc<Subscription>, Error> {
        self.known().cache.remove(queue);
        let found = self.client.call(api::GET_SUBSCRIPTION, Resource { path: self.path(queue) }).await?;
        Ok(self.remember(queue, found))
    }

    pub(crate) fn cached(&self, queue: &str) -> Option<Arc<Subscription>> {
        self.known().cache.get(queue).cloned()
    }

    pub(crate) async fn delete(&self, queue: &str) -> Result<(), Error> {
        match self.client.call(api::DELETE_SUBSCRIPTION, Resource { path: self.path(queue) }).await {
            Ok(()) | Err(Error::NotFound(_)) => {}
            Err(error) => return Err(error),
        }
        let mut known = self.known();
        known.cache.remove(queue);
        known.fanout.remove(queue);
        known.private.remove(queue);
        known.shared.remove(queue);
        Ok(())
    }

    /// Acknowledges all messages that were published until now.
    pub(crate) async fn skip_backlog(&self, subscription: &Subscription) -> Result<(), Error> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.client
            .call(api::SEEK, SeekRequest { subscription: subscription.name.clone(), time: Some(now.into()) })
            .await
    }

    /// Whether no other connection reads this queue.
    pub(crate) fn is_temporary(&self, queue: &str) -> bool {
        let known = self.known();
        known.fanout.contains(queue) || known.private.contains(queue)
    }

    pub(crate) async fn delete_if_temporary(&self, queue: &str) {
        if self.is_temporary(queue)
            && tokio::time::timeout(CLEANUP_TIMEOUT, self.delete(queue)).await != Ok(Ok(()))
        {
            tracing::warn!("Pub/Sub: cannot delete {}; it remains until it expires", self.path(queue));
        }
    }

    /// Deletes the subscriptions whose names only this connection knows.
    pub(crate) async fn close(&self) {
        let queues = self.known().fanout.clone();
        join_all(queues.iter().map(|queue| self.delete_if_temporary(queue))).await;
    }

    async fn declare_topic(&self, exchange: &str, kind: ExchangeKind) -> Result<(), Error> {
        let path = self.client.options.topic_path(exchange);
        // Unlike the service, the emulator delivers the retained messages of a topic to each new subscription.
        let retention = (!self.client.options.is_emulated()).then(|| self.retention(kind).into());
        let topic = Topic { name: path.clone(), message_retention_duration: retention };
        self.find_or_create([api::GET_TOPIC, api::CREATE_TOPIC], path, topic).await.map(drop)
    }

    /// Creates a queue that has no binding, unless it exists. Every subscription needs a topic, so it is bound to one.
    async fn declare_unbound(&self, queue: &Queue) -> Result<(), Error> {
        let name = &queue.name;
        match self.fetch(name).await {
            Err(Error::NotFound(_)) => {}
            found => return found.map(drop),
        }
        let exchange =
            if is_private(queue) { REPLIES.to_owned() } else { self.client.options.own_exchange(name) };
        self.declare_topic(&exchange, ExchangeKind::Direct).await?;
        self.bind(&Binding::new(name, exchange, name), ExchangeKind::Direct).await
    }

    /// Finds or creates the subscription for a binding, applies the URL's options to it, and caches it.
    async fn bind(&self, binding: &Binding, kind: ExchangeKind) -> Result<(), Error> {
        let is_new_listener =
            kind == ExchangeKind::Fanout && self.known().fanout.insert(binding.queue.clone());
        let filter = if kind == ExchangeKind::Fanout {
            String::new()
        } else {
            names::filter(&binding.routing_key)
                .ok_or(unsupported("bind with a key that contains a quote or a backslash"))?
        };
        let options = &self.client.options;
        // A shared queue has tasks, which must outlast any time without workers.
        let expires = options.has_expiration || self.is_temporary(&binding.queue);
        let wanted = Subscription {
            name: self.path(&binding.queue),
            topic: options.topic_path(&binding.exchange),
            ack_deadline_seconds: options.ack_deadline.as_secs() as i32,
            // The default of 7 days is the most that the emulator takes.
            message_retention_duration: expires.then(|| self.retention(kind).into()),
            expiration_policy: Some(ExpirationPolicy { ttl: expires.then(|| options.expiration.into()) }),
            filter,
            dead_letter_policy: None,
            enable_exactly_once_delivery: options.exactly_once,
        };
        let methods = [api::GET_SUBSCRIPTION, api::CREATE_SUBSCRIPTION];
        let found = self.find_or_create(methods, wanted.name.clone(), wanted.clone()).await?;
        if (&found.topic, &found.filter) != (&wanted.topic, &wanted.filter) {
            let Subscription { name, topic, filter, .. } = &found;
            tracing::warn!(
                "Pub/Sub: {name} keeps its topic {topic} and its filter '{filter}': they cannot change"
            );
        }
        if is_new_listener && options.is_emulated() {
            // kombu's topics retain messages, so the emulator would repeat old commands such as `shutdown`.
            self.skip_backlog(&found).await?;
        }
        self.update(&found, wanted).await;
        self.remember(&binding.queue, found);
        if !self.is_temporary(&binding.queue) {
            self.known().shared.insert(binding.queue.clone(), (binding.clone(), Instant::now()));
        }
        Ok(())
    }

    /// Applies the given options to an existing subscription. Defaults would undo what an operator has set. As in
    /// kombu, a failure is only logged.
    async fn update(&self, found: &Subscription, wanted: Subscription) {
        let mut paths = Vec::new();
        for option in &self.client.options.updating {
            match option.as_str() {
                "ack_deadline_seconds" if found.ack_deadline_seconds != wanted.ack_deadline_seconds => {
                    paths.push(option.clone())
                }
                "enable_exactly_once_delivery"
                    if found.enable_exactly_once_delivery != wanted.enable_exactly_once_delivery =>
                {
                    paths.push(option.clone())
                }
                "expiration_seconds" if found.expiration_policy != wanted.expiration_policy => {
                    paths.extend(["expiration_policy", "message_retention_duration"].map(str::to_owned));
                }
                _ => {}
            }
        }
        if paths.is_empty() {
            return;
        }
        let request =
            UpdateSubscriptionRequest { subscription: Some(wanted), update_mask: Some(FieldMask { paths }) };
        if let Err(error) = self.client.call::<_, ()>(api::UPDATE_SUBSCRIPTION, request).await {
            tracing::warn!("failed to update subscription: {}, error: {error}", found.name);
        }
    }

    /// Gets a topic or a subscription, or else creates it. Creating comes last: it is slow and needs more permissions.
    async fn find_or_create<T>(
        &self,
        [get, create]: [&'static str; 2],
        path: String,
        wanted: T,
    ) -> Result<T, Error>
    where
        T: Routed + Clone + Default,
    {
        let find = || self.client.call(get, Resource { path: path.clone() });
        match find().await {
            Err(Error::NotFound(_)) => match self.client.call(create, wanted).await {
                // Another process may have been faster.
                Err(error @ Error::Precondition(_)) => find().await.map_err(|_| error),
                created => created,
            },
            found => found,
        }
    }

    fn is_recent(&self, check: Instant) -> bool {
        check.elapsed() < self.client.options.expiration / EXPIRY_CHECKS
    }

    fn retention(&self, kind: ExchangeKind) -> Duration {
        if kind == ExchangeKind::Fanout {
            RETENTION.0
        } else {
            self.client.options.expiration.min(RETENTION.1)
        }
    }

    fn path(&self, queue: &str) -> String {
        let path = self.client.options.subscription_path(queue);
        if self.known().fanout.contains(queue) { format!("{path}-{}", self.id) } else { path }
    }

    fn remember(&self, queue: &str, subscription: Subscription) -> Arc<Subscription> {
        let (mut known, subscription) = (self.known(), Arc::new(subscription));
        if known.cache.len() >= MAX_CACHED {
            known.cache.clear();
        }
        known.cache.insert(queue.to_owned(), subscription.clone());
        subscription
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        lock(&self.known)
    }
}

pub(crate) fn unsupported(what: &'static str) -> Error {
    Error::Unsupported { transport: NAME, what }
}

/// Refuses what Pub/Sub cannot express: topic exchanges, streams, and two different bindings of one queue.
fn check(topology: &Topology) -> Result<(), Error> {
    if topology.exchanges.iter().any(|exchange| exchange.kind == ExchangeKind::Topic) {
        return Err(unsupported("declare topic exchanges"));
    }
    if topology.queues.iter().any(|queue| queue.kind == QueueKind::Stream) {
        return Err(unsupported("declare streams"));
    }
    let mut first = HashMap::new();
    if topology.bindings.iter().any(|binding| *first.entry(&binding.queue).or_insert(binding) != binding) {
        return Err(unsupported("bind a queue more than once"));
    }
    Ok(())
}

/// Whether a queue is exclusive, or declared like Celery's reply queues. `auto_delete` alone is not enough: workers may
/// share such a queue, and none knows whether it is the last consumer.
fn is_private(queue: &Queue) -> bool {
    queue.exclusive || (queue.auto_delete && !queue.durable && queue.expires.is_some())
}
