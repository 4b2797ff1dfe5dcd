//! Admits one reader at a time to the queue of failed tasks. This has to work even when the broker is too full for new
//! data, because deleting failed tasks frees space.
//!
//! The lock is an exclusive queue on an AMQP server, and a ledger elsewhere. A lock can be free before the broker has taken back the
//! messages of its last reader, so the next one also waits for these.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::backoff::Backoff;
use celeriac_broker::ledger::{Change, Ledger, Purpose};
use celeriac_broker::{Connection, Error, Inbox, Prefetch, Queue, Session, Subscription, Topology};
use tokio::time::{Instant, sleep};

use super::task::QUEUE;

/// The queue that a reader has exclusively.
const LOCK_QUEUE: &str = "celeriac.failed.reader";
/// The ledger that a reader holds.
const LEDGER: &str = "failed";
/// The key under which a reader stores the number of tasks, until it ends. If the next reader finds the key, the last
/// one has died, and the next waits until the queue has that many tasks again.
const READING: &str = "reading";
/// How long the tasks of a dead reader may take to return. On Redis, they return later than its ledger becomes free.
const RETURN: Duration = Duration::from_secs(15);

/// The right to read, with the session that does. It ends with its connection at the latest.
pub(super) struct Turn {
    ledger: Option<Box<dyn Ledger>>,
    pub session: Arc<dyn Session>,
    pub inbox: Inbox,
}

impl Turn {
    /// Waits for the turn on an AMQP server, and subscribes. Returns it with the number of tasks.
    ///
    /// A ledger does not serve here: other AMQP servers have none, and it publishes, which RabbitMQ's memory alarm
    /// blocks.
    pub(super) async fn by_queue(
        connection: &dyn Connection,
        prefetch: Prefetch,
    ) -> Result<(Self, u64), Error> {
        if count(connection).await?.is_none() {
            return Ok((Turn::new(connection, prefetch).await?, 0));
        }
        let mut lock = Queue::new(LOCK_QUEUE);
        (lock.durable, lock.exclusive) = (false, true);
        let lock = Topology { queues: vec![lock], ..Topology::default() };
        when_free(|| connection.declare(&lock)).await?;
        when_free(|| async move {
            let (turn, count) = (Turn::new(connection, prefetch).await?, connection.queue_len(QUEUE).await?);
            // This is refused until the last reader's consumer has ended, and its messages are back.
            turn.session.subscribe(&Subscription { exclusive: true, ..Subscription::new(QUEUE) }).await?;
            Ok((turn, count))
        })
        .await
    }

    /// Like [`by_queue`](Self::by_queue) on other brokers, with a ledger as the lock.
    pub(super) async fn by_ledger(
        connection: &dyn Connection,
        prefetch: Prefetch,
    ) -> Result<(Self, u64), Error> {
        let (ledger, rows) = connection.hold(LEDGER, Purpose::Storage).await?;
        // The session opens first: on Redis, only a connection with a session returns the messages of a dead reader.
        let turn = Turn::new(connection, prefetch).await?;
        let (expected, deadline) =
            (rows.get(READING).and_then(|count| count.parse().ok()), Instant::now() + RETURN);
        let mut left = count(connection).await?.unwrap_or(0);
        while expected.is_some_and(|expected| left < expected) && Instant::now() < deadline {
            sleep(Duration::from_millis(200)).await;
            left = count(connection).await?.unwrap_or(0);
        }
        if left > 0 {
            match ledger.commit(vec![Change::new(READING, Some(left.to_string()))]).await.pop() {
                // Redis is full. If this reader dies, the next one may miss tasks for some seconds.
                None | Some(Ok(()) | Err(Error::NotAccepted(_))) => {}
                Some(Err(error)) => return Err(error),
            }
            turn.session.subscribe(&Subscription::new(QUEUE)).await?;
        }
        Ok((Turn { ledger: Some(ledger), ..turn }, left))
    }

    async fn new(connection: &dyn Connection, prefetch: Prefetch) -> Result<Self, Error> {
        let (session, inbox) = connection.open_session(prefetch).await?;
        Ok(Turn { ledger: None, session, inbox })
    }

    /// Gives the tasks back, of which `left` should remain. Close the connection afterwards.
    pub(super) async fn end(self, connection: &dyn Connection, left: u64) {
        self.session.close().await;
        if let Some(ledger) = self.ledger {
            // If this fails, the next reader only waits longer.
            ledger.commit(vec![Change::new(READING, None)]).await;
            ledger.release().await;
        } else if left > 0 {
            // A busy RabbitMQ may count the queue for the next reader before it has taken the messages back. So this
            // waits for them, but only for a second, because some may have expired.
            for _ in 0..50 {
                match count(connection).await {
                    Ok(Some(count)) if count < left => sleep(Duration::from_millis(20)).await,
                    _ => break,
                }
            }
        }
    }
}

/// The number of tasks that no reader holds; `None` if there is no queue.
pub(super) async fn count(connection: &dyn Connection) -> Result<Option<u64>, Error> {
    match connection.queue_len(QUEUE).await {
        Err(Error::NotFound(_)) => Ok(None),
        count => count.map(Some),
    }
}

/// Repeats an attempt while it is refused because of another reader. The server logs each refusal, so the pauses grow.
async fn when_free<T, Attempt>(attempt: impl Fn() -> Attempt) -> Result<T, Error>
where
    Attempt: Future<Output = Result<T, Error>>,
{
    let mut backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(2));
    loop {
        match attempt().await {
            Err(Error::AccessRefused { reason, .. })
                if reason.starts_with("RESOURCE_LOCKED") || reason.contains("in exclusive use") =>
            {
                sleep(backoff.pause()).await;
            }
            outcome => return outcome,
        }
    }
}
