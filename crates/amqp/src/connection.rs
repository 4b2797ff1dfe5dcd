//! A connection, as the worker and clients use it.

mod callbacks;
mod channel_pool;
mod declare;
mod delayed;
mod operation_channel;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use amqprs::connection::{Connection as Client, OpenConnectionArguments};
use async_trait::async_trait;
use celeriac_broker::ledger::{Ledger, Purpose, Rows};
use celeriac_broker::{
    Address, Binding, Connection, Error, Exchange, Inbox, Prefetch, Published, QueueKind, QueueLoad, Session,
    Topology,
};
use celeriac_protocol::Message;
use futures_util::future::poll_immediate;
use tokio::sync::watch;

use self::callbacks::Callbacks;
use self::channel_pool::ChannelPool;
use crate::close_reason::{CloseReason, lost};
use crate::declared_queues::DeclaredQueues;
use crate::ledger::{Declared, alarm};
use crate::link::Link;
use crate::publish::Publishers;
use crate::session::AmqpSession;
use crate::{convert, io, ledger};

/// The first version of RabbitMQ that can refuse queues that are neither durable nor exclusive.
const DENIES_TRANSIENT: (u32, u32) = (3, 13);

/// The first version of RabbitMQ with quorum queues and single active consumers.
const HAS_LEDGERS: (u32, u32) = (3, 8);

/// The first version of RabbitMQ with the policy `delayed-retry-type`.
const DELAYS_RETURNS: (u32, u32) = (4, 3);

/// A handle to a connection, which closes when the handle is dropped.
pub(crate) struct AmqpConnection(Arc<Inner>);

struct Inner {
    client: Client,
    link: Link,
    channels: ChannelPool,
    publishers: Arc<Publishers>,
    declared: DeclaredQueues,
    /// Why the connection has ended; `None` while it is open.
    end: watch::Sender<Option<Error>>,
}

impl AmqpConnection {
    /// Opens a connection. This has to run on the I/O thread.
    pub async fn open(
        arguments: OpenConnectionArguments,
        max_message_size: Arc<AtomicUsize>,
    ) -> Result<Self, amqprs::error::Error> {
        let client = Client::open(&arguments).await?;
        let close_reason = CloseReason::default();
        client.register_callback(Callbacks(close_reason.clone())).await?;
        let (end, ended) = watch::channel(None);
        io::spawn(watch_end(client.clone(), end.clone(), close_reason.clone()));
        let link = Link::new(client.clone(), close_reason, ended);
        let channels = ChannelPool::new(link.clone());
        let publishers = Arc::new(Publishers::new(link.clone(), max_message_size));
        let declared = DeclaredQueues::default();
        let inner = Inner { client, link, channels, publishers, declared, end };
        Ok(AmqpConnection(Arc::new(inner)))
    }
}

/// Waits until the connection is lost, and sets the reason.
async fn watch_end(client: Client, end: watch::Sender<Option<Error>>, close_reason: CloseReason) {
    // The library notifies only those who listen when the connection ends, and marks it as closed before. So
    // this listens first and then checks, and misses no end.
    let mut ending = pin!(client.listen_network_io_failure());
    if poll_immediate(&mut ending).await.is_none() && client.is_open() {
        ending.await;
    }
    let cause = "the broker closed the connection or does not answer".to_owned();
    let error = close_reason.or(amqprs::error::Error::NetworkError(cause));
    end.send_if_modified(|ended| ended.is_none() && ended.replace(error).is_none());
}

#[async_trait]
impl Connection for AmqpConnection {
    async fn declare(&self, topology: &Topology) -> Result<(), Error> {
        let topology = topology.clone();
        let inner = self.0.clone();
        io::run(async move { declare::declare(&inner.channels, &inner.declared, &topology).await }).await
    }

    fn shares_transient_queues(&self) -> bool {
        let server = self.0.client.server_properties();
        server.product() != "RabbitMQ" || version(server.version()) < DENIES_TRANSIENT
    }

    async fn declare_delayed(&self, kind: QueueKind, queues: &Topology) -> Result<(), Error> {
        let queues = queues.clone();
        let inner = self.0.clone();
        io::run(async move { delayed::declare_delayed(&inner.channels, kind, &queues).await }).await
    }

    async fn publish(&self, address: &Address, message: Message) -> Result<Published, Error> {
        self.0.publishers.publish(address, message).await
    }

    async fn open_session(&self, prefetch: Prefetch) -> Result<(Arc<dyn Session>, Inbox), Error> {
        let (session, inbox) =
            AmqpSession::open(self.0.link.of_channel(), self.0.declared.clone(), prefetch).await?;
        Ok((Arc::new(session), inbox))
    }

    async fn queue_len(&self, queue: &str) -> Result<u64, Error> {
        Ok(self.queue_load(queue).await?.messages)
    }

    async fn queue_load(&self, queue: &str) -> Result<QueueLoad, Error> {
        let queue = queue.to_owned();
        let inner = self.0.clone();
        io::run(async move { inner.channels.with(async move |channel| channel.count(&queue).await).await })
            .await
    }

    async fn purge(&self, queue: &str) -> Result<u64, Error> {
        convert::check_short_string("the queue's name", queue)?;
        let queue = queue.to_owned();
        let inner = self.0.clone();
        io::run(async move { inner.channels.with(async move |channel| channel.purge(&queue).await).await })
            .await
    }

    async fn delete_queue(&self, queue: &str) -> Result<(), Error> {
        convert::check_short_string("the queue's name", queue)?;
        let queue = queue.to_owned();
        let inner = self.0.clone();
        io::run(
            async move { inner.channels.with(async move |channel| channel.delete_queue(&queue).await).await },
        )
        .await
    }

    async fn set_label(&self, name: &str) -> Result<(), Error> {
        self.declare(&Topology { exchanges: vec![Exchange::label(name)], ..Topology::default() }).await
    }

    async fn has_label(&self, name: &str) -> Result<bool, Error> {
        let (inner, name) = (self.0.clone(), Exchange::label(name).name);
        match io::run(async move { inner.channels.take().await?.find_exchange(&name).await }).await {
            Err(Error::NotFound(_)) => Ok(false),
            found => found.map(|()| true),
        }
    }

    async fn bindings(&self) -> Result<Vec<Binding>, Error> {
        Err(Error::Unsupported { transport: "amqp", what: "list bindings" })
    }

    async fn hold(&self, name: &str, purpose: Purpose) -> Result<(Box<dyn Ledger>, Rows), Error> {
        self.hold_or_wait(name, purpose, &|| {}).await
    }

    async fn hold_or_wait(
        &self,
        name: &str,
        purpose: Purpose,
        waiting: &(dyn Fn() + Send + Sync),
    ) -> Result<(Box<dyn Ledger>, Rows), Error> {
        let server = self.0.client.server_properties();
        if server.product() != "RabbitMQ" || version(server.version()) < HAS_LEDGERS {
            return Err(Error::Unsupported {
                transport: "amqp",
                what: "keep a schedule without RabbitMQ 3.8",
            });
        }
        let Inner { link, publishers, .. } = &*self.0;
        let queue = ledger::declaration(name, purpose);
        let (name, may_delay) = (queue.name.clone(), version(server.version()) >= DELAYS_RETURNS);
        let declaring = async {
            let is_new = matches!(self.queue_len(&name).await, Err(Error::NotFound(_)));
            self.declare(&Topology { queues: vec![queue], ..Topology::default() }).await.map(|()| is_new)
        };
        let is_new = tokio::select! {
            is_new = declaring => is_new?,
            error = alarm::blocks(link) => return Err(error),
        };
        if is_new && purpose == Purpose::Storage {
            tracing::info!(
                "Created {name}: this is its first use, or RabbitMQ's policy `expires` has deleted it"
            );
        }
        let declared = Declared { name, purpose, is_new, may_delay };
        ledger::hold(link, publishers.clone(), declared, waiting).await
    }

    async fn closed(&self) -> Error {
        self.0.link.ended().await
    }

    async fn close(&self) {
        let closed = Error::Lost("the connection was closed".to_owned());
        if !self.0.end.send_if_modified(|ended| ended.is_none() && ended.replace(closed).is_none()) {
            return;
        }
        let client = self.0.client.clone();
        let closing = io::run(async move { client.close().await.map_err(lost) });
        // A broker that does not answer must not delay the end of the program.
        let _ = tokio::time::timeout(Duration::from_secs(5), closing).await;
    }
}

impl Drop for AmqpConnection {
    fn drop(&mut self) {
        let client = self.0.client.clone();
        io::spawn(async move { drop(client.close().await) });
    }
}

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
