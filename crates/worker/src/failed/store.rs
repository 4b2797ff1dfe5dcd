use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::ledger::{Change, Ledger, Purpose};
use celeriac_broker::{
    Address, Connection, Error, Event, Inbox, Prefetch, Published, PublisherConnection, Queue, Session,
    Settlement, Subscription, Topology,
};
use tokio::time::{Instant, sleep, timeout};

use super::task::FailedTask;
use crate::wall::now;

/// The name of the queue.
pub const QUEUE: &str = "celeriac.failed";
/// The ledger that a reader holds, and its row with the number of tasks at the start of a reader that has not ended.
const LOCK: &str = "failed";
const READING: &str = "reading";
/// How long the tasks of a dead reader may take to return. On Redis, that is longer than for its ledger.
const RETURN: Duration = Duration::from_secs(15);
/// After this long without a message, a reader asks whether the rest has expired.
const SILENCE: Duration = Duration::from_secs(2);

/// The kept tasks of one broker.
#[derive(Clone)]
pub struct FailedStore(Arc<PublisherConnection>);

impl FailedStore {
    /// The store on the broker of the tasks, or else on that of remote control.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if neither has ledgers.
    pub(crate) fn on(brokers: [&Arc<PublisherConnection>; 2]) -> Result<Self, Error> {
        let what = "keep failed tasks; set celeriac_control_url to a broker that can";
        let broker = brokers.into_iter().find(|broker| broker.transport().has_ledgers());
        let unsupported = Error::Unsupported { transport: brokers[0].transport().name(), what };
        broker.cloned().map(FailedStore).ok_or(unsupported)
    }

    /// The number of tasks, without those that a reader holds.
    ///
    /// # Errors
    /// Those of the broker, as in all methods here.
    pub async fn count(&self) -> Result<u64, Error> {
        let connection = self.0.connection().await?;
        let count = count(&*connection).await;
        self.0.notice(&connection, &count).await;
        count
    }

    /// Waits until nobody else reads, and starts at the oldest task. It ends at the newest one of that moment.
    ///
    /// # Errors
    /// Those of the broker.
    pub async fn read(&self) -> Result<Reader, Error> {
        self.open(Prefetch::Unlimited).await
    }

    pub(super) async fn open(&self, prefetch: Prefetch) -> Result<Reader, Error> {
        let connection = self.0.transport().connect_for_ledgers().await?;
        let (lock, rows) = connection.hold(LOCK, Purpose::Storage).await?;
        let (session, inbox) = connection.open_session(prefetch).await?;
        let (expected, deadline) =
            (rows.get(READING).and_then(|count| count.parse().ok()), Instant::now() + RETURN);
        let mut left = count(&*connection).await?;
        while expected.is_some_and(|expected| left < expected) && Instant::now() < deadline {
            sleep(Duration::from_millis(200)).await;
            left = count(&*connection).await?;
        }
        if left > 0 || expected.is_some() {
            lock.commit(vec![Change::new(READING, Some(left.to_string()))])
                .await
                .into_iter()
                .try_for_each(|done| done)?;
        }
        if left > 0 {
            connection.declare(&self.topology()).await?;
            session.subscribe(&Subscription::new(QUEUE)).await?;
        }
        Ok(Reader { connection, lock, session, inbox, left, last: None })
    }

    pub(super) async fn add(&self, task: FailedTask) -> Result<(), Error> {
        let (expires, address) = (task.expires - now(), Address::queue(QUEUE));
        let mut message = task.into_message();
        if self.0.transport().capabilities().expiry {
            // RabbitMQ refuses more than about 49 days.
            message.properties.expiration =
                u32::try_from((expires * 1e3) as i64).ok().map(|ms| ms.to_string());
        }
        // The first attempt may only find that the connection is lost, or that somebody has deleted the queue.
        let address = address.mandatory();
        let (topology, mut outcome) = (self.topology(), Ok(()));
        for _ in 0..2 {
            outcome = match self.0.publish_to(&topology, &address, message.clone()).await {
                Ok(Published::Accepted) => return Ok(()),
                Ok(_) => Err(Error::NotFound(format!("the queue {QUEUE}"))),
                Err(error) => Err(error),
            };
            self.0.notice(&self.0.connection().await?, &outcome).await;
        }
        outcome
    }

    fn topology(&self) -> Topology {
        let mut queue = Queue::new(QUEUE);
        if self.0.transport().capabilities().quorum_queues {
            // A quorum queue would drop a message that was read twenty times.
            queue.arguments.insert("x-queue-type", "classic");
        }
        Topology { queues: vec![queue], ..Topology::default() }
    }
}

async fn count(connection: &dyn Connection) -> Result<u64, Error> {
    match connection.queue_len(QUEUE).await {
        Err(Error::NotFound(_)) => Ok(0),
        count => count,
    }
}

/// Goes through the kept tasks. Those that it does not delete stay, however it ends.
pub struct Reader {
    connection: Arc<dyn Connection>,
    lock: Box<dyn Ledger>,
    session: Arc<dyn Session>,
    inbox: Inbox,
    /// The number of messages that are not read yet.
    pub(super) left: u64,
    /// The tag of the task that was returned last.
    last: Option<u64>,
}

impl Reader {
    /// The next task. Expired ones are deleted on the way.
    ///
    /// # Errors
    /// Those of the broker.
    pub async fn next(&mut self) -> Result<Option<FailedTask>, Error> {
        while self.left > 0 {
            let delivery = match timeout(SILENCE, self.inbox.recv()).await {
                Ok(Some(Event::Delivery(delivery))) => delivery,
                Ok(Some(Event::Lost(error))) => return Err(error),
                Ok(_) => return Err(Error::Lost(format!("the queue {QUEUE} is gone"))),
                Err(_) => {
                    if count(&*self.connection).await? == 0 && self.inbox.is_empty() {
                        break;
                    }
                    continue;
                }
            };
            (self.left, self.last) = (self.left - 1, Some(delivery.tag));
            match FailedTask::read(delivery.message) {
                Some(task) if task.expires > now() => return Ok(Some(task)),
                Some(_) => {}
                None => {
                    tracing::warn!("Deleted a message from the queue {QUEUE} that was not a failed task.")
                }
            }
            self.delete().await?;
        }
        Ok(None)
    }

    /// Deletes the task that [`next`](Self::next) has returned last.
    ///
    /// # Errors
    /// Those of the broker.
    pub async fn delete(&mut self) -> Result<(), Error> {
        match self.last.take() {
            Some(tag) => self.session.settle(&[Settlement::Ack(tag)]).await,
            None => Ok(()),
        }
    }

    /// Gives the other tasks back, and then lets the next reader in.
    pub async fn close(self) {
        self.session.close().await;
        // If this fails, the next reader only waits longer.
        self.lock.commit(vec![Change::new(READING, None)]).await;
        self.lock.release().await;
        self.connection.close().await;
    }
}
