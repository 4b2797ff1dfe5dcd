//! Subscriptions to fan-out exchanges: which channels Redis sends to this connection, and which sessions get their
//! messages.
//!
//! A queue that is bound to a fan-out exchange exists in this connection only. The connection subscribes to a channel
//! when one of its sessions consumes a queue that is bound to it, and unsubscribes with the last of them.

mod deduplicator;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use celeriac_broker::Error;
use celeriac_broker::lock::lock;
use futures_util::StreamExt;
use redis::Msg;
use redis::aio::PubSubSink;

use self::deduplicator::Deduplicator;
use crate::channels::Channel;
use crate::connection_state::ConnectionState;
use crate::io::IO;

pub(crate) struct FanoutSubscriptions {
    connection: Arc<ConnectionState>,
    /// Stays locked during each subscribe and unsubscribe, so that it always agrees with Redis.
    wanted: tokio::sync::Mutex<Wanted>,
    routes: Mutex<Routes>,
    /// Drops the second copy of a message that arrives on both its current channel and that of kombu before 5.4.
    deduplicator: Mutex<Deduplicator>,
}

/// What the sessions ask for.
#[derive(Default)]
struct Wanted {
    /// The channels of each queue.
    bindings: HashMap<String, BTreeSet<Channel>>,
    /// The sessions that consume each queue.
    consumers: HashMap<String, BTreeSet<u64>>,
    /// The socket for subscriptions, where the server does not speak RESP3.
    second_socket: Option<PubSubSink>,
}

#[derive(Default)]
struct Routes {
    /// The session and the queue of each subscription.
    channels: HashMap<Channel, Vec<(u64, Arc<str>)>>,
    /// All queues that are bound to a fan-out exchange.
    queues: BTreeSet<String>,
    /// How long messages of a queue may wait until a session has room.
    ttls: HashMap<String, Duration>,
}

impl FanoutSubscriptions {
    pub(crate) fn new(connection: Arc<ConnectionState>) -> Self {
        let (wanted, routes, deduplicator) = Default::default();
        FanoutSubscriptions { connection, wanted, routes, deduplicator }
    }

    /// Whether a queue is bound to a fan-out exchange. Such a queue has no lists in Redis.
    pub(crate) fn has_queue(&self, queue: &str) -> bool {
        lock(&self.routes).queues.contains(queue)
    }

    pub(crate) fn set_ttl(&self, queue: &str, ttl: Duration) {
        lock(&self.routes).ttls.insert(queue.to_owned(), ttl);
    }

    /// Binds a queue to a channel. Sessions that consume the queue get its messages from now on.
    pub(crate) async fn bind(self: &Arc<Self>, queue: &str, channel: Channel) -> Result<(), Error> {
        let mut wanted = self.wanted.lock().await;
        lock(&self.routes).queues.insert(queue.to_owned());
        if wanted.bindings.entry(queue.to_owned()).or_default().insert(channel.clone()) {
            for session in wanted.consumers.get(queue).cloned().unwrap_or_default() {
                if let Err(error) = self.add_route(&mut wanted, &channel, session, queue).await {
                    // The binding is forgotten, so that a repeated declaration tries to subscribe again.
                    wanted.bindings.entry(queue.to_owned()).or_default().remove(&channel);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    pub(crate) async fn add_consumer(self: &Arc<Self>, queue: &str, session: u64) -> Result<(), Error> {
        let mut wanted = self.wanted.lock().await;
        if wanted.consumers.entry(queue.to_owned()).or_default().insert(session) {
            for channel in wanted.bindings.get(queue).cloned().unwrap_or_default() {
                self.add_route(&mut wanted, &channel, session, queue).await?;
            }
        }
        Ok(())
    }

    pub(crate) async fn remove_consumer(&self, queue: &str, session: u64) -> Result<(), Error> {
        let mut wanted = self.wanted.lock().await;
        let consumers = wanted.consumers.get_mut(queue);
        if consumers.is_some_and(|consumers| consumers.remove(&session)) {
            wanted.consumers.retain(|_, consumers| !consumers.is_empty());
            for channel in wanted.bindings.get(queue).cloned().unwrap_or_default() {
                self.remove_route(&mut wanted, &channel, session, queue).await?;
            }
        }
        Ok(())
    }

    /// A queue is deleted, with its bindings.
    pub(crate) async fn remove_queue(&self, queue: &str) -> Result<(), Error> {
        let mut wanted = self.wanted.lock().await;
        let consumers = wanted.consumers.get(queue).cloned().unwrap_or_default();
        for channel in wanted.bindings.remove(queue).unwrap_or_default() {
            for session in &consumers {
                self.remove_route(&mut wanted, &channel, *session, queue).await?;
            }
        }
        let mut routes = lock(&self.routes);
        routes.queues.remove(queue);
        routes.ttls.remove(queue);
        Ok(())
    }

    /// Hands a message that Redis has sent to the sessions that subscribe to its channel.
    pub(crate) fn deliver(&self, channel: &Channel, payload: &Bytes) {
        let names = &self.connection.client.keys.channels;
        if names.has_old_names() {
            let current = names.current_subscription(channel).unwrap_or_else(|| channel.clone());
            if !lock(&self.deduplicator).is_new(current, payload) {
                return;
            }
        }
        let routes = lock(&self.routes);
        for (session, queue) in routes.channels.get(channel).into_iter().flatten() {
            if let Some(session) = self.connection.sessions.get(*session) {
                session.push_fanout(queue.clone(), payload.clone(), routes.ttls.get(&**queue).copied());
            }
        }
    }

    /// Routes a channel's messages to a session's queue. The first route of a channel subscribes to it.
    async fn add_route(
        self: &Arc<Self>,
        wanted: &mut Wanted,
        channel: &Channel,
        session: u64,
        queue: &str,
    ) -> Result<(), Error> {
        let is_first = {
            let mut routes = lock(&self.routes);
            let sessions = routes.channels.entry(channel.clone()).or_default();
            sessions.push((session, queue.into()));
            sessions.len() == 1
        };
        if !is_first {
            return Ok(());
        }
        let client = &self.connection.client;
        if !client.has_pushes && wanted.second_socket.is_none() {
            wanted.second_socket = Some(self.open_second_socket().await?);
        }
        let request = async {
            match (&mut wanted.second_socket, channel) {
                (Some(socket), Channel::Exact(name)) => socket.subscribe(name).await,
                (Some(socket), Channel::Pattern(glob)) => socket.psubscribe(glob).await,
                (None, Channel::Exact(name)) => client.socket().subscribe(name).await,
                (None, Channel::Pattern(glob)) => client.socket().psubscribe(glob).await,
            }
        };
        let answer = client.wait(&subject("SUBSCRIBE", channel), request).await;
        answer.inspect_err(|_| drop(lock(&self.routes).channels.remove(channel)))
    }

    /// Removes a route, and unsubscribes from the channel if that was its last one.
    async fn remove_route(
        &self,
        wanted: &mut Wanted,
        channel: &Channel,
        session: u64,
        queue: &str,
    ) -> Result<(), Error> {
        let is_last = {
            let mut routes = lock(&self.routes);
            let Some(sessions) = routes.channels.get_mut(channel) else { return Ok(()) };
            sessions.retain(|(id, name)| *id != session || **name != *queue);
            sessions.is_empty() && routes.channels.remove(channel).is_some()
        };
        if !is_last {
            return Ok(());
        }
        let client = &self.connection.client;
        let request = async {
            match (&mut wanted.second_socket, channel) {
                (Some(socket), Channel::Exact(name)) => socket.unsubscribe(name).await,
                (Some(socket), Channel::Pattern(glob)) => socket.punsubscribe(glob).await,
                (None, Channel::Exact(name)) => client.socket().unsubscribe(name).await,
                (None, Channel::Pattern(glob)) => client.socket().punsubscribe(glob).await,
            }
        };
        client.wait(&subject("UNSUBSCRIBE", channel), request).await
    }

    /// Opens the socket for subscriptions, and starts to deliver its messages.
    async fn open_second_socket(self: &Arc<Self>) -> Result<PubSubSink, Error> {
        let connection = self.connection.clone();
        let (sink, messages) = IO.run(async move { connection.client.open_pubsub().await }).await?;
        let subscriptions = Arc::downgrade(self);
        let closed = self.connection.client.socket().closed();
        self.connection.runtime.spawn(async move {
            let mut messages = std::pin::pin!(messages.take_until(closed));
            while let Some(message) = messages.next().await {
                let Some(subscriptions) = subscriptions.upgrade() else { return };
                subscriptions.deliver_message(&message);
            }
            if let Some(subscriptions) = subscriptions.upgrade() {
                let error = Error::Lost("the socket for subscriptions is closed or dead".to_owned());
                subscriptions.connection.lose(error);
            }
        });
        Ok(sink)
    }

    /// Delivers a message of the second socket.
    fn deliver_message(&self, message: &Msg) {
        let channel = match message.get_pattern::<Option<String>>() {
            Ok(Some(pattern)) => Some(Channel::Pattern(pattern)),
            _ => message.get_channel().ok().map(Channel::Exact),
        };
        if let Some(channel) = channel {
            self.deliver(&channel, &Bytes::copy_from_slice(message.get_payload_bytes()));
        }
    }
}

/// A request as errors name it.
fn subject(command: &str, channel: &Channel) -> String {
    match channel {
        Channel::Exact(name) => format!("{command} {name}"),
        Channel::Pattern(glob) => format!("P{command} {glob}"),
    }
}
