//! Holds a ledger: writes its log, and keeps the log's messages few and recent.
//!
//! The ledger is a queue that delivers only to its holder. Its *log* is a snapshot of the table and the changes after
//! it. The holder publishes these *parts*, receives them back, and leaves them unacknowledged for the next holder.
//!
//! RabbitMQ's policies drop messages that are old, many, or often delivered, as soon as they return to the queue. So
//! each holder replaces the log by a new snapshot when it starts, every few seconds, and when it ends.

use std::collections::HashSet;
use std::time::Duration;

use celeriac_broker::ledger::Change;
use celeriac_broker::{Address, Error};
use celeriac_protocol::Message;
use futures_util::future::join_all;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::log::{Entry, Log};
use super::queue::{Delivery, LedgerQueue};

/// How long a small snapshot is kept before a new one replaces it.
const MIN_AGE: Duration = Duration::from_secs(5);
/// A snapshot stays a second longer for so many bytes.
const BYTES_PER_SECOND: usize = 50_000;
/// How long a large snapshot stays. RabbitMQ's `consumer_timeout` may be as short as a minute.
const MAX_AGE: Duration = Duration::from_secs(45);
/// While the table has at most so many bytes, each commit writes a snapshot, so that the log is one message.
const SMALL: usize = 16 << 10;
/// How many changes follow a snapshot, well below the prefetch limit.
const MAX_CHANGES: usize = 250;

pub(super) enum Request {
    Commit(Vec<Change>, oneshot::Sender<Vec<Result<(), Error>>>),
    /// Asks whether this process still holds the ledger. A marker, which changes nothing, tests that.
    Confirm(oneshot::Sender<()>),
    Release,
}

/// Whether another process waits, or why the ledger is lost.
pub(super) type State = Result<bool, Error>;

pub(super) struct Holder<'a> {
    queue: &'a mut LedgerQueue,
    pub log: Log,
    id: String,
    /// The tags of the deliveries that make up the log.
    tags: Vec<u64>,
    /// The exchanges that are known to exist, because they have accepted their last message.
    exchanges: HashSet<String>,
    state: &'a watch::Sender<State>,
    /// The bytes of the last snapshot.
    size: usize,
    /// How many changes were published after the last snapshot.
    changes: usize,
    /// When the next snapshot is due.
    renewal: Instant,
}

impl<'a> Holder<'a> {
    /// Takes over a log that was read, with the tags of its deliveries.
    pub(super) async fn start(
        queue: &'a mut LedgerQueue,
        id: String,
        (log, tags): (Log, Vec<u64>),
        state: &'a watch::Sender<State>,
    ) -> Result<Self, Error> {
        let (exchanges, renewal) = (HashSet::new(), Instant::now());
        let mut holder = Holder { queue, log, id, tags, exchanges, state, size: 0, changes: 0, renewal };
        holder.compact().await?;
        Ok(holder)
    }

    /// Serves requests until the ledger is released or lost.
    pub(super) async fn run(mut self, mut requests: mpsc::Receiver<Request>) -> Result<(), Error> {
        loop {
            if self.changes > MAX_CHANGES || self.renewal <= Instant::now() {
                self.compact().await?;
            }
            tokio::select! {
                biased;
                delivery = self.queue.next() => self.receive(delivery?).await?,
                () = sleep_until(self.renewal) => {}
                request = requests.recv() => match request {
                    Some(Request::Commit(changes, outcomes)) => drop(outcomes.send(self.commit(changes).await?)),
                    Some(Request::Confirm(confirmed)) => {
                        let tag = self.echo(Entry::Marker(self.id.clone())).await?;
                        self.queue.acknowledge(&[tag])?;
                        let _ = confirmed.send(());
                    }
                    Some(Request::Release) | None if self.changes > 0 => return self.compact().await,
                    Some(Request::Release) | None => return Ok(()),
                },
            }
        }
    }

    /// Keeps a part of the log unacknowledged, and acknowledges all else. A knock means that its sender waits for the
    /// ledger.
    async fn receive(&mut self, (tag, entry): Delivery) -> Result<(), Error> {
        match entry {
            Some(Entry::Part(_)) => {
                self.tags.push(tag);
                return Ok(());
            }
            Some(Entry::Knock(id)) if id != self.id => drop(self.state.send_replace(Ok(true))),
            _ => {}
        }
        self.queue.acknowledge(&[tag])
    }

    /// Publishes an entry and receives all up to it, which proves that this consumer is still the active one. Returns its
    /// tag.
    async fn echo(&mut self, entry: Entry) -> Result<u64, Error> {
        self.queue.publish(&entry).await?;
        loop {
            match self.queue.next_soon().await? {
                (tag, Some(received)) if received == entry => return Ok(tag),
                other => self.receive(other).await?,
            }
        }
    }

    /// Replaces the log by a snapshot.
    async fn compact(&mut self) -> Result<(), Error> {
        let snapshot = self.log.snapshot();
        let tag = self.echo(snapshot).await?;
        let old = std::mem::replace(&mut self.tags, vec![tag]);
        self.size = self.log.rows().iter().map(|(key, value)| key.len() + value.len()).sum();
        self.changes = 0;
        let age = MIN_AGE + Duration::from_secs((self.size / BYTES_PER_SECOND) as u64);
        self.renewal = Instant::now() + age.min(MAX_AGE);
        self.queue.acknowledge(&old)
    }

    /// Publishes the message that each change may carry, such as a periodic task, and then logs the changes whose
    /// messages were accepted. Returns the outcome of each change. The outer error means that the ledger is lost.
    async fn commit(&mut self, mut changes: Vec<Change>) -> Result<Vec<Result<(), Error>>, Error> {
        let messages = changes
            .iter_mut()
            .enumerate()
            .filter_map(|(index, change)| Some((index, change.message.take()?)));
        let (known, unknown): (Vec<_>, Vec<_>) = messages.partition(|(_, (address, _))| {
            address.exchange.is_empty() || self.exchanges.contains(&address.exchange)
        });
        let publishers = &self.queue.publishers;
        let publish = async |(index, (address, message)): (usize, (Address, Message))| {
            (index, publishers.publish(&address, message).await.map(drop), address.exchange)
        };
        let mut published = join_all(known.into_iter().map(publish)).await;
        // These go one by one: a missing exchange closes the channel, and other messages in flight would be sent twice.
        for message in unknown {
            published.push(publish(message).await);
        }
        let mut outcomes = vec![Ok(()); changes.len()];
        for (index, outcome, exchange) in published {
            match outcome {
                Ok(()) => self.exchanges.insert(exchange),
                Err(_) => self.exchanges.remove(&exchange),
            };
            outcomes[index] = outcome;
        }
        let accepted = changes.into_iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok());
        let entry = self.log.append(accepted.map(|(change, _)| change).collect());
        if self.size <= SMALL {
            self.compact().await?;
        } else {
            self.queue.publish(&entry).await?;
            self.changes += 1;
        }
        Ok(outcomes)
    }
}
