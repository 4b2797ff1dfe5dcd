//! A connection, as the worker and clients use it.
//!
//! Most operations run by `io::run` on the thread that serves all connections, so they first clone what they need.

mod declare;
mod delayed;
mod operation_channel;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::ledger::{Ledger, Purpose, Rows};
use celeriac_broker::parts::{Amqp, Labels, label_exchange};
use celeriac_broker::{
    Address, Binding, Connection, ConnectionState, Error, Inbox, Prefetch, Published, Queue, QueueKind,
    QueueLoad, Session, SharedPrefetch, Topology,
};
use celeriac_protocol::Message;

use self::operation_channel::OperationChannel;
use crate::client::Client;
use crate::declared_queues::DeclaredQueues;
use crate::ledger::Declared;
use crate::link::Link;
use crate::publish::Publishers;
use crate::session::AmqpSession;
use crate::{io, ledger};

/// The first version of RabbitMQ that can refuse queues that are neither durable nor exclusive.
const DENIES_TRANSIENT: (u32, u32) = (3, 13);

/// The first version of RabbitMQ with quorum queues and single active consumers.
const HAS_LEDGERS: (u32, u32) = (3, 8);

/// The first version of RabbitMQ whose policy `delayed-retry-type` can delay requeued messages, such as a ledger's
/// rows.
const DELAYS_RETURNS: (u32, u32) = (4, 3);

/// From this version of RabbitMQ on, kombu no longer asks for one prefetch count for a whole channel
/// (`kombu/transport/pyamqp.py`, `qos_semantics_matches_spec`).
const WITHOUT_GLOBAL_QOS: (u32, u32) = (4, 0);

/// A connection to an AMQP server. It closes when it is dropped.
pub(crate) struct AmqpConnection {
    client: Client,
    /// The same connection as `client`, with a deadline for each request.
    link: Link,
    publishers: Arc<Publishers>,
    declared: DeclaredQueues,
    /// The URL's answer to whether the worker asks for one prefetch count for its whole channel.
    global_qos: Option<bool>,
}

impl AmqpConnection {
    pub(crate) fn new(client: Client, max_message_size: Arc<AtomicUsize>, global_qos: Option<bool>) -> Self {
        let link = Link::new(client.clone());
        let publishers = Arc::new(Publishers::new(link.clone(), max_message_size));
        AmqpConnection { client, link, publishers, declared: DeclaredQueues::default(), global_qos }
    }
}

#[async_trait]
impl Connection for AmqpConnection {
    async fn declare(&self, topology: &Topology) -> Result<(), Error> {
        let (link, declared, topology) = (self.link.clone(), self.declared.clone(), topology.clone());
        io::run(async move { declare::declare(&link, &declared, &topology).await }).await
    }

    fn shares_transient_queues(&self) -> bool {
        let server = self.client.terms();
        !server.is_rabbitmq() || version(&server.version) < DENIES_TRANSIENT
    }

    fn amqp(&self) -> Option<&dyn Amqp> {
        Some(self)
    }

    async fn declare_delayed(&self, kind: QueueKind, queues: &Topology) -> Result<(), Error> {
        let (link, queues) = (self.link.clone(), queues.clone());
        io::run(async move { delayed::declare_delayed(&link, kind, &queues).await }).await
    }

    async fn publish(&self, address: &Address, message: Message) -> Result<Published, Error> {
        self.publishers.publish(address, message).await
    }

    async fn open_session(&self, prefetch: Prefetch) -> Result<(Arc<dyn Session>, Inbox), Error> {
        let (session, inbox) = AmqpSession::open(self.link.clone(), self.declared.clone(), prefetch).await?;
        Ok((Arc::new(session), inbox))
    }

    async fn queue_len(&self, queue: &str) -> Result<u64, Error> {
        Ok(self.queue_load(queue).await?.messages)
    }

    async fn queue_load(&self, queue: &str) -> Result<QueueLoad, Error> {
        let queue = queue.to_owned();
        io::run(OperationChannel::with(self.link.clone(), async move |channel| channel.count(&queue).await))
            .await
    }

    async fn declare_and_count(&self, queue: &Queue) -> Result<QueueLoad, Error> {
        let (link, declared, queue) = (self.link.clone(), self.declared.clone(), queue.clone());
        io::run(async move { declare::declare_and_count(&link, &declared, queue).await }).await
    }

    async fn purge(&self, queue: &str) -> Result<u64, Error> {
        let queue = queue.to_owned();
        io::run(OperationChannel::with(self.link.clone(), async move |channel| channel.purge(&queue).await))
            .await
    }

    async fn delete_queue(&self, queue: &str) -> Result<(), Error> {
        let queue = queue.to_owned();
        io::run(OperationChannel::with(self.link.clone(), async move |channel| {
            channel.delete_queue(&queue).await
        }))
        .await
    }

    fn labels(&self) -> Option<&dyn Labels> {
        Some(self)
    }

    async fn bindings(&self) -> Result<Vec<Binding>, Error> {
        Err(Error::Unsupported { transport: "amqp", what: "list bindings" })
    }

    /// Declares the quorum queue that stores a ledger, and waits until this connection is its only active consumer.
    async fn hold_or_wait(
        &self,
        name: &str,
        purpose: Purpose,
        waiting: &(dyn Fn() + Send + Sync),
    ) -> Result<(Box<dyn Ledger>, Rows), Error> {
        let server = self.client.terms();
        if !server.is_rabbitmq() || version(&server.version) < HAS_LEDGERS {
            return Err(Error::Unsupported {
                transport: "amqp",
                what: "keep a schedule without RabbitMQ 3.8",
            });
        }
        let AmqpConnection { link, publishers, .. } = self;
        let queue = ledger::declaration(name, purpose);
        let (name, may_delay) = (queue.name.clone(), version(&server.version) >= DELAYS_RETURNS);
        let declaring = async {
            let is_new = matches!(self.queue_len(&name).await, Err(Error::NotFound(_)));
            self.declare(&Topology { queues: vec![queue], ..Topology::default() }).await.map(|()| is_new)
        };
        // A broker that blocks publishers reads no further requests, so the declaration could wait forever.
        let is_new = tokio::select! {
            is_new = declaring => is_new?,
            error = link.blocked() => return Err(error),
        };
        if is_new && purpose == Purpose::Storage {
            tracing::info!(
                "Created {name}: this is its first use, or RabbitMQ's policy `expires` has deleted it"
            );
        }
        let declared = Declared { name, purpose, is_new, may_delay };
        ledger::hold(link, publishers.clone(), declared, waiting).await
    }

    fn state(&self) -> ConnectionState {
        self.client.state()
    }

    fn silence(&self) -> Duration {
        self.client.silence()
    }

    /// Whether new messages are held back because a confirm is late. `silence` would not show that, since one queue may
    /// never confirm while the broker answers everything else.
    fn is_stalled(&self) -> bool {
        self.publishers.is_holding_back()
    }

    async fn closed(&self) -> Error {
        self.link.ended().await
    }

    async fn close(&self) {
        if self.client.ensure_open().is_err() {
            return;
        }
        self.client.close();
        // A broker that does not answer must not delay the end of the program.
        let _ = tokio::time::timeout(Duration::from_secs(5), self.client.finished()).await;
    }
}

#[async_trait]
impl Amqp for AmqpConnection {
    async fn bind_exchange(&self, from: &str, to: &str) -> Result<(), Error> {
        let (from, to) = (from.to_owned(), to.to_owned());
        io::run(OperationChannel::with(self.link.clone(), async move |channel| {
            channel.bind_exchange(&from, &to, "").await
        }))
        .await
    }

    async fn unbind_delayed(&self, bindings: &[Binding]) -> Result<(), Error> {
        let (link, bindings) = (self.link.clone(), bindings.to_vec());
        io::run(async move { delayed::unbind_delayed(&link, &bindings).await }).await
    }

    /// Whether all consumers of a channel may share one prefetch count. The version decides only whether the worker
    /// asks for that. The answer is never `Yes`, since any server may be set up to refuse or ignore the request.
    fn shares_prefetch(&self) -> SharedPrefetch {
        let server = self.client.terms();
        let asks = self.global_qos.unwrap_or(version(&server.version) < WITHOUT_GLOBAL_QOS);
        if asks || !server.is_rabbitmq() { SharedPrefetch::Perhaps } else { SharedPrefetch::No }
    }

    fn keeps_consumer_limits(&self) -> bool {
        self.client.terms().is_rabbitmq()
    }

    async fn is_classic(&self, queue: &Queue) -> Result<bool, Error> {
        if !self.client.terms().is_rabbitmq() {
            return Ok(true);
        }
        let (link, queue) = (self.link.clone(), queue.clone());
        io::run(async move { declare::is_classic(&link, queue).await }).await
    }
}

/// A label is a name that clients leave on a broker to recognize it. Here it is an exchange without bindings.
#[async_trait]
impl Labels for AmqpConnection {
    async fn set_label(&self, name: &str) -> Result<(), Error> {
        self.declare(&Topology { exchanges: vec![label_exchange(name)], ..Topology::default() }).await
    }

    async fn has_label(&self, name: &str) -> Result<bool, Error> {
        let label = label_exchange(name);
        let finding = OperationChannel::with(self.link.clone(), async move |channel| {
            channel.find_exchange(&label).await
        });
        match io::run(finding).await {
            Err(Error::NotFound(_)) => Ok(false),
            found => found.map(|()| true),
        }
    }
}

impl Drop for AmqpConnection {
    fn drop(&mut self) {
        self.client.close();
    }
}

/// The major and the minor number of a version.
fn version(text: &str) -> (u32, u32) {
    let mut numbers = text.split('.').map(|number| number.parse().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_by_their_first_numbers() {
        assert_eq!([version("3.10.8"), version("4.3.0-rc.1"), version("unknown")], [(3, 10), (4, 3), (0, 0)]);
    }
}
