//! The queue in which failed tasks are kept for an operator: counts them, adds one, and opens a [`Reader`].

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::description::Quirks;
use celeriac_broker::parts::Retried;
use celeriac_broker::{Address, Error, Published, PublisherConnection, Queue, Topology};

use super::reader::Reader;
use super::rows::{Rows, records};
use super::task::{FailedTask, QUEUE};
use super::turn::count;
use crate::base::wall::now;

/// How many messages a reader fetches at a time.
const PAGE: u16 = 100;

/// The kept tasks of one broker. The methods return that broker's errors.
#[derive(Clone)]
pub struct FailedStore(Arc<PublisherConnection>);

impl FailedStore {
    /// The store on the broker of the tasks, or else on that of remote control.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if neither has ledgers, which serve to admit one reader at a time (`turn.rs`).
    pub(crate) fn on(brokers: [&Arc<PublisherConnection>; 2]) -> Result<Self, Error> {
        let what = "keep failed tasks; set celeriac_control_url to a broker that can";
        let broker = brokers.into_iter().find(|broker| broker.transport().capabilities().ledgers);
        let unsupported = Error::Unsupported { transport: brokers[0].transport().name(), what };
        broker.cloned().map(FailedStore).ok_or(unsupported)
    }

    /// The number of tasks in the queue, without those that a reader holds. `None` if the queue does not exist, because no task was
    /// ever kept. RabbitMQ logs an error for each such call.
    pub async fn count(&self) -> Result<Option<u64>, Error> {
        let connection = self.0.connection().await?;
        let count = count(&*connection).await;
        self.0.note_outcome(&connection, &count);
        count
    }

    /// The number of further tasks in rows, up to `most`.
    pub async fn count_rows(&self, most: u32) -> Result<u64, Error> {
        let connection = self.0.connection().await?;
        let Some(records) = records(&*connection) else { return Ok(0) };
        let count = records.count_failed(most).await;
        self.0.note_outcome(&connection, &count);
        count
    }

    /// Sends a task again under a new UUID if a row keeps its message. That deletes its copies in the queue too.
    pub async fn retry_row(&self, id: &str, new_id: &str) -> Result<Retried, Error> {
        let connection = self.0.connection().await?;
        let Some(records) = records(&*connection) else { return Ok(Retried::NotKept) };
        let retried = records.retry(id, new_id).await;
        self.0.note_outcome(&connection, &retried);
        retried
    }

    /// The quirks of the broker that has the queue.
    pub fn quirks(&self) -> Quirks {
        self.0.transport().quirks()
    }

    /// Waits until nobody else reads, and starts at the queue's oldest task. It ends at the newest one of that moment.
    pub async fn read(&self) -> Result<Reader, Error> {
        self.open(PAGE).await
    }

    /// The same, and continues with these rows.
    pub async fn read_with(&self, rows: Rows<'_>) -> Result<Reader, Error> {
        self.read().await?.with_rows(rows).await
    }

    pub(super) async fn open(&self, page: u16) -> Result<Reader, Error> {
        Reader::open(self.0.transport().connect_for_ledgers().await?, self.quirks().speaks_amqp, page).await
    }

    /// Adds a task. `None` if the broker does not answer within `limit`.
    pub(super) async fn add_within(&self, limit: Duration, task: FailedTask) -> Option<Result<(), Error>> {
        self.0.within(limit, self.add(task)).await
    }

    pub(super) async fn add(&self, task: FailedTask) -> Result<(), Error> {
        let (expires, address) = (task.expires - now(), Address::queue(QUEUE).mandatory());
        let mut message = task.into_message();
        // Only RabbitMQ `has_policies`, an operator's rules for queues. Such a rule may put an expired task among the
        // app's dead letters, so there readers delete it instead.
        if self.0.transport().capabilities().expiry && !self.quirks().has_policies {
            message.properties.expiration =
                u32::try_from((expires * 1e3) as i64).ok().map(|ms| ms.to_string());
        }
        // The first attempt may only find that the connection is lost, or that somebody has deleted the queue.
        let (topology, mut outcome) = (self.topology(), Ok(()));
        for _ in 0..2 {
            outcome = match self.0.publish_to(&topology, &address, message.clone()).await {
                Ok(Published::Accepted) => return Ok(()),
                Ok(_) => {
                    if self.quirks().has_policies {
                        tracing::warn!(
                            "The queue {QUEUE} is gone with its tasks. Somebody or RabbitMQ's policy `expires` has deleted it."
                        );
                    }
                    Err(Error::NotFound(format!("the queue {QUEUE}")))
                }
                Err(Error::NotAccepted(reason)) if self.quirks().has_policies => Err(Error::NotAccepted(
                    format!("{reason}. Check the policy of {QUEUE} for max-length and max-length-bytes"),
                )),
                Err(error) => Err(error),
            };
            // This forgets a lost connection, or else the declarations, so that the next attempt renews them.
            self.0.note_outcome(&self.0.connection().await?, &outcome);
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
