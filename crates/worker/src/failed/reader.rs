//! Reads the failed tasks that are kept in the queue `celeriac.failed`, oldest first. A task that is read and not
//! deleted is *passed*: it stays unacknowledged, and returns to the queue when the reader closes. The tasks that only rows keep
//! may follow.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::parts::Retried;
use celeriac_broker::{Connection, Delivery, Error, Event, Prefetch, Settlement};
use tokio::time::timeout;

use super::rows::{RowCursor, Rows, records};
use super::task::{FailedTask, QUEUE};
use super::turn::{Turn, count};
use crate::base::wall::now;

/// After this long without a message, a reader counts the queue, because the remaining messages may have expired.
const SILENCE: Duration = Duration::from_secs(2);
/// After this many of those in a row, it gives up.
const MAX_SILENCES: usize = 15;

/// Goes through the kept tasks. Those that it does not delete stay, however it ends. All errors are the broker's.
pub struct Reader {
    connection: Arc<dyn Connection>,
    turn: Turn,
    /// The most messages that the broker sends ahead.
    page: u16,
    left: u64,
    /// The number of tasks that were read and not deleted.
    passed: u64,
    /// The tag and the queue of the task that was returned last, until it is deleted or passed.
    last: Option<(u64, Arc<str>)>,
    /// `None` if it leaves rows alone, or the broker has none.
    rows: Option<RowCursor>,
    /// The id of the task that was returned last, while a row may keep its message.
    last_row: Option<String>,
}

impl Reader {
    /// Waits until no other reader is open. It creates no queue where no task was ever kept.
    pub(super) async fn open(
        connection: Arc<dyn Connection>,
        is_amqp: bool,
        page: u16,
    ) -> Result<Self, Error> {
        let (turn, left) = match is_amqp {
            true => Turn::by_queue(&*connection, Prefetch::Session(page)).await?,
            false => Turn::by_ledger(&*connection, Prefetch::Session(page)).await?,
        };
        Ok(Reader { connection, turn, page, left, passed: 0, last: None, rows: None, last_row: None })
    }

    pub(super) async fn with_rows(mut self, rows: Rows<'_>) -> Result<Self, Error> {
        let Some(records) = records(&*self.connection) else { return Ok(self) };
        match RowCursor::open(records, rows).await {
            Ok(cursor) => {
                self.rows = Some(cursor);
                Ok(self)
            }
            Err(error) => {
                self.close().await;
                Err(error)
            }
        }
    }

    /// The number of messages that are not read yet.
    pub fn left(&self) -> u64 {
        self.left + self.rows.as_ref().map_or(0, RowCursor::left)
    }

    /// The next task. Expired ones are deleted on the way.
    pub async fn next(&mut self) -> Result<Option<FailedTask>, Error> {
        self.last_row = None;
        let mut task = self.next_in_queue().await?;
        if let (Some(rows), Some(records)) = (&mut self.rows, records(&*self.connection)) {
            if task.is_none() {
                task = rows.next(records).await?;
            }
            self.last_row = task.as_ref().map(|task| task.message.headers.id.clone());
        }
        Ok(task)
    }

    async fn next_in_queue(&mut self) -> Result<Option<FailedTask>, Error> {
        self.pass().await?;
        while self.left > 0 {
            let Some(delivery) = self.receive().await? else { break };
            (self.left, self.last) = (self.left - 1, Some((delivery.tag, delivery.queue)));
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
    pub async fn delete(&mut self) -> Result<(), Error> {
        if let (Some(id), Some(records)) = (self.last_row.take(), records(&*self.connection)) {
            records.discard_failed(&id).await?;
        }
        match self.last.take() {
            Some((tag, _)) => self.turn.session.settle(&[Settlement::Ack(tag)]).await,
            None => Ok(()),
        }
    }

    /// Retries the task that [`next`](Self::next) has returned last, if a row keeps its message. The answer is `NotKept`
    /// only for a task from the queue, because one from a row may have been read without its body.
    pub(crate) async fn retry_row(&mut self, new_id: &str) -> Result<Retried, Error> {
        let retried = match (&self.last_row, records(&*self.connection)) {
            (Some(id), Some(records)) => records.retry(id, new_id).await?,
            _ => Retried::NotKept,
        };
        if retried == Retried::NotKept && self.last.is_some() {
            return Ok(retried);
        }
        self.last_row = None;
        Ok(if retried == Retried::Now { retried } else { Retried::Never })
    }

    /// Identifies the task that [`next`](Self::next) has returned last.
    pub(super) fn last_tag(&self) -> Option<u64> {
        self.last.as_ref().map(|(tag, _)| *tag)
    }

    /// Deletes any task that [`next`](Self::next) has returned.
    pub(super) async fn delete_passed(&mut self, tag: u64) -> Result<(), Error> {
        // The last task is not counted as passed: it is either deleted here, or replaces the deleted one in that count.
        self.last = None;
        self.turn.session.settle(&[Settlement::Ack(tag)]).await
    }

    /// Gives the other tasks back, and then lets the next reader in.
    pub async fn close(self) {
        let left = self.passed + u64::from(self.last.is_some()) + self.left;
        self.turn.end(&*self.connection, left).await;
        self.connection.close().await;
    }

    /// Passes the last task. Passed tasks fill the prefetch count, so after each `page` of them it makes room for more:
    /// it exempts them from the count, or raises the count on a broker that cannot do that.
    async fn pass(&mut self) -> Result<(), Error> {
        let Some((_, queue)) = self.last.take() else { return Ok(()) };
        self.passed += 1;
        let page = u64::from(self.page);
        if self.left == 0
            || !self.passed.is_multiple_of(page)
            || self.turn.session.exempt_from_prefetch(&[(queue, page as isize)]).await?
        {
            return Ok(());
        }
        let limit = u16::try_from(self.passed + page).map_or(Prefetch::Unlimited, Prefetch::Session);
        self.turn.session.set_prefetch(limit).await
    }

    /// The next delivery; `None` if the remaining messages have expired.
    async fn receive(&mut self) -> Result<Option<Delivery>, Error> {
        for _ in 0..MAX_SILENCES {
            match timeout(SILENCE, self.turn.inbox.recv()).await {
                Ok(Some(Event::Delivery(delivery))) => return Ok(Some(delivery)),
                Ok(Some(Event::Lost(error))) => return Err(error),
                Ok(_) => return Err(Error::Lost(format!("the queue {QUEUE} is gone"))),
                Err(_) if count(&*self.connection).await?.unwrap_or(0) == 0 && self.turn.inbox.is_empty() => {
                    return Ok(None);
                }
                Err(_) => {}
            }
        }
        Err(Error::Lost(format!(
            "{QUEUE} delivers nothing after {} unacknowledged messages; if the broker limits these, set \
             celeriac_failed_max_count below that limit",
            self.passed
        )))
    }
}
