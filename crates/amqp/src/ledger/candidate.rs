//! Waits for a ledger, and reads its log.
//!
//! A ledger is a queue that delivers to one consumer at a time, the *holder*. Its messages are called *entries*. The
//! *log* is a snapshot of the table and the changes after it, which each holder leaves unacknowledged for the next.
//! RabbitMQ does not tell a consumer that it is active, so a waiting *candidate* finds out by two more entries:
//! - It publishes *knocks*, which go to the holder. Whoever receives anything is the holder.
//! - It then publishes a *marker*. It has read the whole log when that comes back.

use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::ledger::Purpose;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::log::{Entry, Log, Part};
use super::queue::{CREATED, Delivery, LedgerQueue};
use crate::link::{GRACE, REQUEST_TIMEOUT};

/// How often a process that waits for its turn knocks. The holder may change meanwhile.
const KNOCK: Duration = Duration::from_millis(200);
/// The longest pause between knocks for a ledger that elects a leader. A new holder normally receives the old log, so
/// it needs a knock only if a policy has dropped that.
const RARE_KNOCK: Duration = Duration::from_secs(10);
/// How long to wait for the marker `CREATED`, by which another process says that it has just created the queue.
const CREATION: Duration = Duration::from_secs(1);
/// How many knocks and markers stay unacknowledged, well below the prefetch limit.
const MAX_OTHERS: usize = 250;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// It expects an answer of the broker.
    Asking,
    /// It pauses between two knocks. `is_behind` means that another consumer is known to hold the ledger.
    Pausing { is_behind: bool },
}

/// Knocks until something is delivered, and returns that. Returns `None` once the caller has stopped watching
/// `progress`.
pub(super) async fn wait(
    queue: &mut LedgerQueue,
    id: &str,
    purpose: Purpose,
    progress: &watch::Sender<Progress>,
) -> Result<Option<Delivery>, Error> {
    let (mut pause, mut is_behind) = (KNOCK, false);
    loop {
        queue.publish(&Entry::Knock(id.to_owned())).await?;
        // If the last knock has not come back after a pause and this round trip, another consumer has received it.
        is_behind = is_behind && queue.delivers_elsewhere().await?;
        progress.send_replace(Progress::Pausing { is_behind });
        let first = tokio::select! {
            biased;
            first = queue.next() => Some(first?),
            () = progress.closed() => return Ok(None),
            () = sleep(pause) => None,
        };
        progress.send_replace(Progress::Asking);
        if first.is_some() {
            return Ok(first);
        }
        is_behind = true;
        if purpose == Purpose::Election {
            pause = RARE_KNOCK.min(pause * 4);
        }
    }
}

/// Reads the log, from its first delivery on. Returns it with the tags of all deliveries that are not acknowledged.
pub(super) async fn read(
    queue: &mut LedgerQueue,
    id: &str,
    first: Delivery,
) -> Result<(Log, Vec<u64>), Error> {
    let marker = Entry::Marker(id.to_owned());
    queue.publish(&marker).await?;
    let (mut found, mut delivery) = (Found { is_new: queue.is_new, ..Found::default() }, first);
    while delivery.1.as_ref() != Some(&marker) {
        found.add(delivery);
        if found.others.len() > MAX_OTHERS {
            // One stays unacknowledged, so that the next holder receives something even if the queue has no log.
            queue.acknowledge(&found.others.split_off(1))?;
        }
        delivery = queue.next_soon().await?;
    }
    if !found.is_complete() && queue.may_delay {
        // A policy may delay requeued messages, and so the last holder's log. The requeued marker gets the same delay,
        // so it comes back after the log.
        queue.requeue(delivery.0)?;
        found.read_on(queue, GRACE + REQUEST_TIMEOUT, |_, entry| entry == Some(&marker)).await?;
        if found.has_snapshot() {
            tracing::warn!("Each handover of {} waits for RabbitMQ's policy delayed-retry-min", queue.name);
        }
    } else {
        found.add(delivery);
    }
    if !found.is_complete() {
        let is_last = |found: &Found, _: Option<&Entry>| found.is_complete();
        found.read_on(queue, CREATION, is_last).await?;
    }
    if !found.is_complete() {
        tracing::warn!(
            "RabbitMQ has dropped what {} held, such as last runs and pauses of periodic tasks. The cause is a purge, or \
             a policy with message-ttl, max-length, max-length-bytes, delivery-limit or delayed-retry-min",
            queue.name
        );
    }
    Ok((Log::replay(found.parts), [found.tags, found.others].concat()))
}

#[derive(Default)]
struct Found {
    /// The snapshots and changes that make up the log.
    parts: Vec<Part>,
    tags: Vec<u64>,
    /// The tags of knocks, markers and unreadable messages.
    others: Vec<u64>,
    /// Whether the queue was just created, so that no snapshot is missing.
    is_new: bool,
}

impl Found {
    fn add(&mut self, (tag, entry): Delivery) {
        self.is_new |= matches!(&entry, Some(Entry::Marker(id)) if id == CREATED);
        match entry {
            Some(Entry::Part(part)) => {
                self.tags.push(tag);
                self.parts.push(part);
            }
            _ => self.others.push(tag),
        }
    }

    fn has_snapshot(&self) -> bool {
        self.parts.iter().any(|part| part.is_snapshot)
    }

    /// Whether no part of the log is missing. Policies drop the oldest message first, which is the snapshot.
    fn is_complete(&self) -> bool {
        self.is_new || self.has_snapshot()
    }

    /// Adds further deliveries until `is_last` is true or the time is up. Knocks are acknowledged at once.
    async fn read_on(
        &mut self,
        queue: &mut LedgerQueue,
        time: Duration,
        is_last: impl Fn(&Found, Option<&Entry>) -> bool,
    ) -> Result<(), Error> {
        let deadline = Instant::now() + time;
        while let Ok(delivery) = timeout_at(deadline, queue.next()).await {
            let (tag, entry) = delivery?;
            if matches!(entry, Some(Entry::Knock(_))) {
                queue.acknowledge(&[tag])?;
                continue;
            }
            self.add((tag, entry.clone()));
            if is_last(self, entry.as_ref()) {
                break;
            }
        }
        Ok(())
    }
}
