//! Runs tasks from memory whose messages the broker has certainly lost. In any doubt it forgets them, or they could run twice.
//!
//! | broker | tasks | proof |
//! |---|---|---|
//! | Redis | all that wait | Their leases have vanished together with all its data. |
//! | RabbitMQ | countdowns | Their queue is gone, or the *marker* is: an empty queue that vanishes only with all data. |
//! | any | countdowns | Their queue has ended with the connection. |

mod survival;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::description::Quirks;
use celeriac_broker::lock::lock;
use celeriac_broker::{Connection, Error, ExchangeKind, Session};
use chrono::{DateTime, Utc};
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::Instant;

pub(super) use self::survival::is_deleted;
use self::survival::{Marker, is_gone};
use crate::acks::AckHandle;
use crate::broker::topology::TaskQueue;
use crate::dispatch::{State, Task};
use crate::request::{Request, RequestInfo};
use crate::shared::Consumer;

/// The time between two looks for the answer of Redis.
const LOOK: Duration = Duration::from_millis(100);
/// With how many tasks of the same ETA a redelivery is compared. They come again in their order.
const MAX_COMPARED: usize = 1000;

/// The tasks that the broker has lost, and those that it may have lost.
#[derive(Default)]
pub(super) struct Rescue {
    /// The tasks that are lost for certain, by their ETA and then by a serial number.
    lost: BTreeMap<(Option<DateTime<Utc>>, u64), Box<Request>>,
    serial: u64,
    /// How many of them the log has yet to mention.
    unlogged: usize,
    /// The tasks that are lost if the next connection finds their queue gone.
    #[expect(clippy::vec_box, reason = "the machine's tasks are boxes")]
    by_queue: HashMap<Arc<str>, Vec<Box<Request>>>,
    /// The tasks that are lost if Redis says that their leases have vanished.
    leases: Vec<Leases>,
    pub marker: Marker,
}

/// The tasks of one session by their tags, and which of these Redis has lost.
struct Leases {
    requests: Vec<(u64, Box<Request>)>,
    vanished: oneshot::Receiver<Vec<u64>>,
}

/// What has to be gone for a waiting task to be lost for certain.
enum Proof {
    /// The connection, which is gone already.
    Connection,
    /// Its queue. The next connection looks for that.
    Queue,
    /// Its lease. The next connection asks for that, if the broker can say.
    Lease,
}

impl Proof {
    /// Chooses the proof for one task. A *countdown* is a task with an ETA. `None` if nothing can prove its loss.
    fn of_loss(is_countdown: bool, queue: Option<&TaskQueue>, quirks: Quirks) -> Option<Self> {
        let is_exclusive = queue.is_some_and(|queue| queue.queue.exclusive);
        let is_temporary = is_exclusive || queue.is_some_and(|queue| queue.queue.auto_delete);
        if quirks.speaks_amqp {
            // RabbitMQ has no leases to ask about, and deletes an exclusive queue with its connection.
            return is_countdown.then_some(if is_exclusive { Proof::Connection } else { Proof::Queue });
        }
        if quirks.leases_outlast_queues {
            // The messages of a broadcast exist only in the connection.
            let is_broadcast =
                is_temporary && queue.is_some_and(|queue| queue.exchange.kind == ExchangeKind::Fanout);
            return Some(if is_countdown && (is_exclusive || is_broadcast) {
                Proof::Connection
            } else {
                Proof::Lease
            });
        }
        Some(if is_countdown && is_temporary { Proof::Queue } else { Proof::Lease })
    }
}

impl Rescue {
    /// Keeps a task whose message is lost, until it is due.
    pub(super) fn keep(&mut self, request: Box<Request>) {
        self.unlogged += 1;
        self.keep_again(request);
    }

    /// The same without a log line, for a task that was rescued before.
    pub(super) fn keep_again(&mut self, request: Box<Request>) {
        self.serial += 1;
        self.lost.insert((request.info.headers.eta, self.serial), detached(request));
    }

    /// Takes the waiting tasks of a session that may be lost, and keeps each until its [`Proof`] is known. Their
    /// messages return to their queues, if the broker still has them.
    pub(super) fn question(
        &mut self,
        requests: impl IntoIterator<Item = Box<Request>>,
        session: &dyn Session,
        consumer: &Consumer,
    ) {
        let (queues, quirks) = (consumer.queues.all(), consumer.broker.transport.quirks());
        let mut leased = Vec::new();
        for request in requests {
            let Some(tag) = request.ack.tag() else { continue };
            let queue = queues.iter().find(|queue| *queue.name() == **request.queue());
            match Proof::of_loss(request.info.headers.eta.is_some(), queue, quirks) {
                Some(Proof::Connection) => self.keep(request),
                Some(Proof::Queue) => {
                    self.by_queue.entry(request.queue().clone()).or_default().push(detached(request))
                }
                Some(Proof::Lease) => leased.push((tag, detached(request))),
                None => {}
            }
        }
        if !leased.is_empty()
            && let Some(leases) = session.leases()
            && let Some(vanished) = leases.find_vanished(leased.iter().map(|(tag, _)| *tag).collect())
        {
            self.leases.push(Leases { requests: leased, vanished });
        }
    }

    /// Rescues the tasks in `by_queue` whose messages are gone, and forgets the others. Call it before the queues are
    /// declared again.
    pub(super) async fn examine(
        &mut self,
        connection: &dyn Connection,
        consumer: &Consumer,
    ) -> Result<(), Error> {
        // An earlier declaration on this connection may have found queues missing, and created them again.
        let missing = std::mem::take(&mut *lock(&consumer.missing_queues));
        for (queue, _) in missing.iter().filter(|(_, error)| is_deleted(error)) {
            self.by_queue.remove(queue.as_str()).into_iter().flatten().for_each(|request| self.keep(request));
        }
        if self.marker.has_vanished(connection).await? {
            std::mem::take(&mut self.by_queue).into_values().flatten().for_each(|request| self.keep(request));
        }
        while let Some(queue) = self.by_queue.keys().next().cloned() {
            let is_lost = is_gone(connection, &queue).await?;
            let requests = self.by_queue.remove(&queue).into_iter().flatten();
            requests.filter(|_| is_lost).for_each(|request| self.keep(request));
        }
        Ok(())
    }

    /// Forgets a countdown that the broker delivers again after all, as when a policy has deleted only the marker.
    pub(super) fn note_redelivery(&mut self, info: &RequestInfo) {
        let eta = info.headers.eta;
        let is_same = |kept: &RequestInfo| {
            (&kept.headers.id, &kept.origin.queue, &kept.body.data)
                == (&info.headers.id, &info.origin.queue, &info.body.data)
        };
        let mut similar = self.lost.range((eta, 0)..=(eta, u64::MAX)).take(MAX_COMPARED);
        if let Some(key) = similar.find(|(_, kept)| is_same(&kept.info)).map(|(key, _)| *key) {
            self.lost.remove(&key);
        }
    }

    fn take_answers(&mut self) {
        for mut leases in std::mem::take(&mut self.leases) {
            let vanished: HashSet<u64> = match leases.vanished.try_recv() {
                Err(TryRecvError::Empty) => {
                    self.leases.push(leases);
                    continue;
                }
                answer => answer.into_iter().flatten().collect(),
            };
            let lost = leases.requests.into_iter().filter(|(tag, _)| vanished.contains(tag));
            lost.for_each(|(_, request)| self.keep(request));
        }
    }

    /// The next one that is to run from memory now.
    pub(super) fn take_due(&mut self, wall: DateTime<Utc>) -> Option<Box<Request>> {
        self.take_answers();
        if let count @ 1.. = std::mem::take(&mut self.unlogged) {
            tracing::warn!("The broker has lost {count} tasks that wait here: they run from memory");
        }
        self.lost.first_entry().filter(|first| first.key().0 <= Some(wall)).map(|first| first.remove())
    }

    /// When [`take_due`](Self::take_due) may have another one.
    pub(super) fn next_due(&self, wall: DateTime<Utc>) -> Option<Instant> {
        let first =
            self.lost.keys().next().map(|(eta, _)| (eta.unwrap_or(wall) - wall).to_std().unwrap_or_default());
        Instant::now().checked_add(first.into_iter().chain(self.leases.first().map(|_| LOOK)).min()?)
    }

    /// Logs and drops the tasks that wait in memory. They end with the worker, as in Celery.
    pub(super) fn give_up(&mut self) {
        self.take_answers();
        for mut request in std::mem::take(&mut self.lost).into_values() {
            tracing::warn!("Task {} has waited in memory: it is lost", request.info.label());
            request.forget(); // its drop then counts neither as an end nor as a return
        }
    }
}

/// Separates a request from its delivery. The old handle is dropped, which requeues the message if it still exists.
/// `show` sets the state that remote control reports.
fn detached(mut request: Box<Request>) -> Box<Request> {
    request.ack = AckHandle::detached();
    request.show(if request.info.headers.eta.is_some() { State::Scheduled } else { State::Ready });
    request
}
