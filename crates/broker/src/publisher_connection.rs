use std::collections::HashSet;
use std::sync::Arc;

use celeriac_protocol::Message;
use tokio::sync::Mutex;

use crate::{Address, Connection, Error, Published, Queue, QueueKind, Topology, Transport};

/// The connection over which a program publishes everything.
///
/// It opens when it is first needed, and again after a loss. Each call tries once: callers decide whether to
/// try again.
pub struct PublisherConnection {
    transport: Arc<dyn Transport>,
    open: Mutex<Option<OpenConnection>>,
}

struct OpenConnection {
    connection: Arc<dyn Connection>,
    /// What this connection has declared. After a reconnect everything is declared again, since it may be
    /// gone.
    declared: HashSet<String>,
}

impl PublisherConnection {
    /// Opens nothing yet.
    pub fn new(transport: Arc<dyn Transport>) -> Self {
        PublisherConnection { transport, open: Mutex::default() }
    }

    /// The broker.
    pub fn transport(&self) -> &Arc<dyn Transport> {
        &self.transport
    }

    /// The connection. It is opened if there is none.
    ///
    /// # Errors
    /// Those of [`Transport::connect`].
    pub async fn connection(&self) -> Result<Arc<dyn Connection>, Error> {
        self.connection_with("").await.map(|(connection, _)| connection)
    }

    /// The connection, and whether it has already declared the topology with this key.
    async fn connection_with(&self, key: &str) -> Result<(Arc<dyn Connection>, bool), Error> {
        let mut slot = self.open.lock().await;
        if let Some(open) = &*slot {
            return Ok((open.connection.clone(), open.declared.contains(key)));
        }
        let connection = self.transport.connect().await?;
        *slot = Some(OpenConnection { connection: connection.clone(), declared: HashSet::new() });
        Ok((connection, false))
    }

    /// Publishes a message. After a loss the next call opens another connection.
    ///
    /// # Errors
    /// Those of [`connection`](Self::connection) and [`Connection::publish`].
    pub async fn publish(&self, address: &Address, message: Message) -> Result<Published, Error> {
        let connection = self.connection().await?;
        let published = connection.publish(address, message).await;
        self.notice(&connection, &published).await;
        published
    }

    /// Publishes a message that needs queues or exchanges. They are declared first, once for each connection.
    ///
    /// # Errors
    /// Those of [`publish`](Self::publish) and [`Connection::declare`].
    pub async fn publish_to(
        &self,
        needs: &Topology,
        address: &Address,
        message: Message,
    ) -> Result<Published, Error> {
        let key = topology_key(needs);
        let (connection, is_declared) = self.connection_with(key).await?;
        let published = async {
            if !is_declared {
                connection.declare(needs).await?;
                self.note_declared(&connection, key).await;
            }
            connection.publish(address, message).await
        }
        .await;
        self.notice(&connection, &published).await;
        published
    }

    /// Declares what messages need, once for each connection.
    ///
    /// # Errors
    /// Those of [`connection`](Self::connection) and [`Connection::declare`].
    pub async fn declare(&self, needs: &Topology) -> Result<(), Error> {
        self.declare_once(topology_key(needs), needs, None).await
    }

    /// Declares [native delayed delivery](crate::delayed) to an existing queue, once for each connection.
    ///
    /// # Errors
    /// Those of [`connection`](Self::connection) and [`Connection::declare_delayed`].
    pub async fn declare_delayed(&self, kind: QueueKind, queue: &Queue) -> Result<(), Error> {
        let queues = Topology { queues: vec![queue.clone()], ..Topology::default() };
        self.declare_once(&format!("delayed {}", queue.name), &queues, Some(kind)).await
    }

    async fn declare_once(
        &self,
        key: &str,
        needs: &Topology,
        delayed: Option<QueueKind>,
    ) -> Result<(), Error> {
        let (connection, is_declared) = self.connection_with(key).await?;
        if is_declared {
            return Ok(());
        }
        let declared = match delayed {
            Some(kind) => connection.declare_delayed(kind, needs).await,
            None => connection.declare(needs).await,
        };
        self.notice(&connection, &declared).await;
        declared?;
        self.note_declared(&connection, key).await;
        Ok(())
    }

    /// Takes note of the outcome of a call that the caller made on [`connection`](Self::connection) itself. A
    /// lost connection is forgotten, unless another one has been opened since. After any other error
    /// everything is declared again, since something may have been deleted.
    pub async fn notice<T: Sync>(&self, connection: &Arc<dyn Connection>, outcome: &Result<T, Error>) {
        let Err(error) = outcome else { return };
        let mut slot = self.open.lock().await;
        if let Some(open) = slot.as_mut().filter(|open| Arc::ptr_eq(&open.connection, connection)) {
            open.declared.clear();
            if matches!(error, Error::Lost(_)) {
                *slot = None;
            }
        }
    }

    /// Has the next call open another connection. Calls under way keep theirs. Returns false if none was open.
    #[doc(hidden)]
    pub fn replace(&self) -> bool {
        self.open.try_lock().is_ok_and(|mut open| open.take().is_some())
    }

    /// Closes the connection. The next call opens another one.
    pub async fn close(&self) {
        let open = self.open.lock().await.take();
        if let Some(open) = open {
            open.connection.close().await;
        }
    }

    async fn note_declared(&self, connection: &Arc<dyn Connection>, key: &str) {
        let mut slot = self.open.lock().await;
        if let Some(open) = slot.as_mut().filter(|open| Arc::ptr_eq(&open.connection, connection)) {
            open.declared.insert(key.to_owned());
        }
    }
}

/// Identifies a topology by its first queue, or by its first exchange if it has no queue.
fn topology_key(needs: &Topology) -> &str {
    let queue = needs.queues.first().map(|queue| queue.name.as_str());
    queue.or_else(|| needs.exchanges.first().map(|exchange| exchange.name.as_str())).unwrap_or_default()
}
