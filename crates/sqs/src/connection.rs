//! A connection. SQS has none, so this only groups sessions, which consume queues, and one sender for each queue.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::leased::{Routes, Sessions};
use celeriac_broker::{
    Address, Binding, Connection, Envelope, Error, ExchangeKind, Inbox, IoRuntime, Prefetch, Published,
    QueueKind, Session, Topology,
};
use celeriac_protocol::Message;
use tokio::sync::{Mutex, OnceCell};
use uuid::Uuid;

use crate::directory::Directory;
use crate::sender::Sender;

pub(crate) const NAME: &str = "sqs";
/// The runtime for all requests, so that leases are extended while tasks block the program's threads.
pub(crate) static IO: IoRuntime = IoRuntime::new("celeriac-sqs", None);
/// How long a closing session waits for its last requests, after its last long poll.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// The most queues whose senders a connection keeps.
const MAX_SENDERS: usize = 1000;

pub(crate) struct SqsConnection {
    sessions: Sessions,
    /// The exchanges and bindings that this program has declared, since SQS has none.
    routes: Arc<Mutex<Routes>>,
    queues: Arc<Queues>,
}

struct Queues {
    directory: Arc<Directory>,
    senders: Mutex<HashMap<String, Arc<OnceCell<Sender>>>>,
}

impl SqsConnection {
    pub(crate) fn new(directory: Arc<Directory>, routes: Arc<Mutex<Routes>>) -> Result<Self, Error> {
        let timeout = directory.options.wait_time + CLOSE_TIMEOUT;
        let sessions = Sessions::new(NAME, IO.handle()?.clone(), directory.clone(), timeout);
        Ok(SqsConnection {
            sessions,
            routes,
            queues: Arc::new(Queues { directory, senders: Mutex::default() }),
        })
    }

    /// Runs an operation about a queue on the runtime of the transport.
    async fn run<T, F>(
        &self,
        name: &str,
        operation: impl FnOnce(Arc<Queues>, String) -> F,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        self.sessions.check()?;
        IO.run(operation(self.queues.clone(), name.to_owned())).await
    }
}

impl Queues {
    /// As in kombu, a missing queue is created, unless the message is mandatory.
    async fn send(&self, name: &str, envelope: Envelope, mandatory: bool) -> Result<(), Error> {
        match self.sender(name, mandatory).await?.send(envelope.clone()).await {
            // The queue was deleted after it was looked up.
            Err(Error::NotFound(_)) => {
                self.senders.lock().await.remove(name);
                self.sender(name, mandatory).await?.send(envelope).await
            }
            sent => sent,
        }
    }

    async fn sender(&self, name: &str, must_exist: bool) -> Result<Sender, Error> {
        let mut senders = self.senders.lock().await;
        // The cache needs a limit, because each client of `rpc://` has a reply queue of its own.
        if senders.len() >= MAX_SENDERS && !senders.contains_key(name) {
            senders.clear();
        }
        let sender = senders.entry(name.to_owned()).or_default().clone();
        // A slow lookup must not hold up other queues.
        drop(senders);
        let start = || async {
            match must_exist {
                true => self.directory.find(name).await.map(Sender::start),
                false => self.directory.find_or_create(name).await.map(Sender::start),
            }
        };
        sender.get_or_try_init(start).await.cloned()
    }
}

#[async_trait]
impl Connection for SqsConnection {
    async fn declare(&self, topology: &Topology) -> Result<(), Error> {
        self.sessions.check()?;
        if topology.exchanges.iter().any(|exchange| exchange.kind == ExchangeKind::Fanout) {
            return Err(unsupported("broadcast through a fanout exchange"));
        }
        for queue in &topology.queues {
            match queue.kind {
                QueueKind::Stream => return Err(unsupported("declare streams")),
                QueueKind::Quorum => {
                    tracing::info!("SQS has no quorum queues; using an ordinary queue for {}", queue.name)
                }
                QueueKind::Classic => {}
            }
            self.run(&queue.name, |queues, name| async move { queues.directory.find_or_create(&name).await })
                .await?;
        }
        self.routes.lock().await.declare(topology)
    }

    async fn publish(&self, address: &Address, message: Message) -> Result<Published, Error> {
        self.sessions.check()?;
        let Address { exchange, routing_key, mandatory } = address.clone();
        let envelope = Envelope { message, exchange, routing_key, ..Envelope::default() };
        let names = self.routes.lock().await.queues(address)?;
        // If no queue is bound, a task is refused so that it is not lost silently. Other messages are dropped.
        if names.is_empty() && !mandatory {
            let Address { exchange, routing_key, .. } = address;
            let queue =
                format!("queue of this program that is bound to {exchange:?} with the key {routing_key:?}");
            if envelope.message.headers.get("task").is_some() {
                return Err(Error::NotFound(queue));
            }
            tracing::warn!("Dropping a message, because there is no {queue}");
        }
        // A mandatory message counts as returned until a queue has accepted it.
        let mut published = if mandatory { Published::Returned } else { Published::Accepted };
        for name in names {
            let envelope = Envelope { delivery_tag: Uuid::new_v4().to_string(), ..envelope.clone() };
            match self
                .run(&name, |queues, name| async move { queues.send(&name, envelope, mandatory).await })
                .await
            {
                Ok(()) => published = Published::Accepted,
                Err(Error::NotFound(_)) if mandatory => {}
                Err(error) => return Err(error),
            }
        }
        Ok(published)
    }

    async fn open_session(&self, prefetch: Prefetch) -> Result<(Arc<dyn Session>, Inbox), Error> {
        self.sessions.open(prefetch)
    }

    async fn queue_len(&self, queue: &str) -> Result<u64, Error> {
        self.run(queue, |queues, name| async move {
            let queue = queues.directory.find(&name).await?;
            queue.length().await.map_err(|error| queue.error(error))
        })
        .await
    }

    async fn purge(&self, queue: &str) -> Result<u64, Error> {
        self.run(queue, |queues, name| async move {
            let queue = queues.directory.find(&name).await?;
            queue.purge().await.map_err(|error| queue.error(error))
        })
        .await
    }

    async fn delete_queue(&self, queue: &str) -> Result<(), Error> {
        self.routes.lock().await.unbind(queue);
        let deleting = self.run(queue, |queues, name| async move {
            // As in kombu, predefined queues are never deleted.
            if queues.directory.options.predefined.is_empty() {
                let queue = queues.directory.find(&name).await?;
                let deleted = queue.sqs.delete_queue().queue_url(&queue.url).send().await;
                deleted.map_err(|error| queue.error(error.into()))?;
            }
            Ok(())
        });
        match deleting.await {
            Err(Error::NotFound(_)) => Ok(()),
            deleted => deleted,
        }
    }

    async fn bindings(&self) -> Result<Vec<Binding>, Error> {
        Err(unsupported("list bindings"))
    }

    async fn closed(&self) -> Error {
        self.sessions.closed().await
    }

    async fn close(&self) {
        self.sessions.close().await;
    }
}

fn unsupported(what: &'static str) -> Error {
    Error::Unsupported { transport: NAME, what }
}
