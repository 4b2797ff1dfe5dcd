//! The one connection over which a program publishes. `slot` opens and replaces it, and this file makes the calls.

mod slot;

use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::Message;
use tokio::sync::Mutex;

use self::slot::Slot;
use crate::{Address, Connection, ConnectionState, Error, Published, Queue, QueueKind, Topology, Transport};

/// A connection that opens when it is first needed, and again after a loss. Each call tries once: callers decide
/// whether to try again.
pub struct PublisherConnection {
    transport: Arc<dyn Transport>,
    slot: Arc<Slot>,
    /// A fair lock, so that callers that wait for the connection continue in the order of their calls.
    turn: Mutex<()>,
}

impl PublisherConnection {
    pub fn new(transport: Arc<dyn Transport>) -> Self {
        PublisherConnection { transport, slot: Arc::default(), turn: Mutex::default() }
    }

    pub fn transport(&self) -> &Arc<dyn Transport> {
        &self.transport
    }

    /// The connection. It is opened if there is none.
    ///
    /// # Errors
    /// Those of [`Transport::connect`].
    pub async fn connection(&self) -> Result<Arc<dyn Connection>, Error> {
        let opening = self.slot.connection(&self.transport);
        let _turn = self.turn.lock().await;
        opening.await
    }

    /// The state of the connection. Without one, it is dead.
    pub fn state(&self) -> ConnectionState {
        self.slot.state()
    }

    /// Whether the broker has long left a request unanswered. Like any call, this may begin to replace a silent
    /// connection.
    pub async fn is_stalled(&self) -> bool {
        self.state() != ConnectionState::Dead && self.connection().await.is_ok_and(|open| open.is_stalled())
    }

    /// Sets how long the broker may leave a request unanswered before a new connection is tried. If the broker answers
    /// that one, it replaces the silent one.
    pub fn limit_silence(&self, limit: Duration) {
        self.slot.limit_silence(limit);
    }

    /// Connects, and then runs `call` for at most `limit`. Returns `None` if that time has passed.
    pub async fn within<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = Result<T, Error>>,
    ) -> Option<Result<T, Error>> {
        match self.connection().await {
            Ok(_) => tokio::time::timeout(limit, call).await.ok(),
            Err(error) => Some(Err(error)),
        }
    }

    /// Publishes a message. After a loss the next call opens another connection.
    ///
    /// # Errors
    /// Those of [`connection`](Self::connection) and [`Connection::publish`].
    pub async fn publish(&self, address: &Address, message: Message) -> Result<Published, Error> {
        let connection = self.connection().await?;
        let published = connection.publish(address, message).await;
        self.note_outcome(&connection, &published);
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
        let connection = self.connection().await?;
        let published = async {
            if !self.slot.is_declared(&connection, key) {
                connection.declare(needs).await?;
                self.slot.note_declared(&connection, key);
            }
            connection.publish(address, message).await
        }
        .await;
        self.note_outcome(&connection, &published);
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

    /// Declares `needs`, unless this connection has done so under this key. With `delayed`, it declares the delayed
    /// delivery to the queues in `needs` instead, with delay queues of that type.
    async fn declare_once(
        &self,
        key: &str,
        needs: &Topology,
        delayed: Option<QueueKind>,
    ) -> Result<(), Error> {
        let connection = self.connection().await?;
        if self.slot.is_declared(&connection, key) {
            return Ok(());
        }
        let declared = match delayed {
            Some(kind) => connection.declare_delayed(kind, needs).await,
            None => connection.declare(needs).await,
        };
        self.note_outcome(&connection, &declared);
        declared?;
        self.slot.note_declared(&connection, key);
        Ok(())
    }

    /// Takes note of the outcome of a call that the caller made on [`connection`](Self::connection) itself. A
    /// lost connection is forgotten, unless another one has been opened since. After any other error
    /// everything is declared again, since something may have been deleted.
    pub fn note_outcome<T>(&self, connection: &Arc<dyn Connection>, outcome: &Result<T, Error>) {
        if let Err(error) = outcome {
            self.slot.note_error(connection, error);
        }
    }

    /// Closes the connection. The next call opens another one.
    pub async fn close(&self) {
        if let Some(connection) = self.slot.take() {
            connection.close().await;
        }
    }
}

/// Identifies a topology by its first queue, or by its first exchange if it has no queue.
fn topology_key(needs: &Topology) -> &str {
    let queue = needs.queues.first().map(|queue| queue.name.as_str());
    queue.or_else(|| needs.exchanges.first().map(|exchange| exchange.name.as_str())).unwrap_or_default()
}
