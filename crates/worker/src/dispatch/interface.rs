//! The inputs and outputs of the dispatch machine, which decides when tasks start and how many the worker holds.
//!
//! An *exempt* delivery, such as a countdown, does not count against the prefetch limit. *Celery's count* is the
//! limit that Celery's worker would set. A task *returns* when the worker puts it back into its queue without a run.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Prefetch, QueueLoad, SharedPrefetch};
use chrono::{DateTime, Utc};
use tokio::time::Instant;

use super::fate::Fate;
use super::state::{QueueId, Report, State, Ticket};
use crate::task::Rate;

/// A request, as the machine sees it.
pub(crate) trait Task {
    /// What remains of a *parked* countdown: beyond `worker_eta_task_limit`, the worker keeps only the right to settle
    /// it.
    type Parked;
    /// What the judge is told when the worker asks whether another worker has run a redelivered task.
    type Question;

    fn ticket(&self) -> &Ticket;
    fn ticket_mut(&mut self) -> &mut Ticket;
    /// Shows remote control why it waits.
    fn show(&self, state: State);
    /// A hash that is the same for each delivery of one call.
    fn fingerprint(&self) -> u64;
    fn name(&self) -> &str;
    fn queue(&self) -> &Arc<str>;
    fn rate(&self) -> Option<Rate>;
    fn has_limits(&self) -> bool;
    fn expires(&self) -> Option<DateTime<Utc>>;
    fn question(&self) -> Self::Question;
    fn park(self) -> Self::Parked;
}

/// How a broker limits deliveries.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(crate) enum Broker {
    /// Each consumer has a fixed limit above zero, as in RabbitMQ.
    Credit,
    /// All queues share a limit, which may be zero, so the worker can stop deliveries.
    Exact,
    /// All queues share a limit above zero.
    #[default]
    Rough,
    /// Each queue has the same limit, so a task that returns would come again.
    ByQueue,
}

/// What holds for a whole connection.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Rules {
    pub broker: Broker,
    /// `celeriac_delivery`.
    pub is_adaptive: bool,
    /// How far each task of an earlier connection lowers Celery's count (`worker_enable_prefetch_count_reduction`).
    pub reduction: usize,
    /// Whether `reduction` applies only if RabbitMQ is asked to share the count among the queues, as in Celery 5.7.
    pub reduces_only_shared: bool,
    /// Whether short tasks raise the prefetch count, and whether long ones also lower it.
    pub grows: bool,
    pub shrinks: bool,
    /// `worker_disable_prefetch`.
    pub is_disabled: bool,
    /// The most tasks that may wait for a slot. It is set for pools that keep Celery from polling the broker while they
    /// are full.
    pub beyond_slots: Option<usize>,
    /// `celeriac_fetch_past_countdowns`.
    pub fetches_past_countdowns: bool,
    pub eta_task_limit: usize,
    /// `task_acks_late`.
    pub acks_late: bool,
    /// The opposite of `worker_disable_rate_limits`.
    pub obeys_rates: bool,
    pub has_store: bool,
}

impl Rules {
    /// Whether the worker holds the messages that Celery's would. On RabbitMQ, Celery ignores `worker_disable_prefetch`.
    pub(crate) fn is_standard(&self) -> bool {
        !(self.is_adaptive || (self.is_disabled && self.broker == Broker::Credit))
    }
}

/// What a queue allows.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct QueueRules {
    /// The worker may be without a consumer for a while.
    pub can_pause: bool,
    /// It counts how often a message returns, like a quorum queue. So it may drop a returned message, or put it at its
    /// end.
    pub counts_deliveries: bool,
    /// It drops messages for their age, their number, or a few returns.
    pub drops: bool,
    /// A new consumer would lose its position: as the single active consumer, or in a stream.
    pub is_ordered: bool,
    /// It may be a quorum queue. When a node crashes, that does not take back the deliveries of cancelled consumers.
    pub may_strand: bool,
}

impl QueueRules {
    pub(super) fn keeps_consumer(&self) -> bool {
        self.is_ordered || self.may_strand
    }
}

/// What the worker measures before each step.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Facts {
    /// For how long a task may wait for a slot before other workers get it. SQS tells it only at a subscription.
    pub visibility_timeout: Option<Duration>,
    pub now: Instant,
    pub wall: DateTime<Utc>,
    /// How many tasks can run at once; with `--autoscale`, the maximum.
    pub slots: usize,
    /// The executor's own count of its tasks. It lacks those that a task's custom Celery strategy holds, as for a
    /// batch.
    pub load: usize,
    /// Celery's prefetch count, where 0 is no limit, and whether a bootstep of the app has set it.
    pub celery_count: usize,
    pub is_from_step: bool,
    /// The prefetch count that the executor asks for, if it wants more than usual.
    pub boost: usize,
    /// How many tasks have ended, and how long the last ones took.
    pub ended: u64,
    pub mean: Duration,
    pub round_trip: Duration,
    /// Whether the broker has lately confirmed that the deliveries are this worker's.
    pub has_claim: bool,
    /// Whether the broker obeys [`Action::Exempt`]. Otherwise the machine raises the limit instead.
    pub exempts: bool,
    /// Whether the broker may drop a message that returns.
    pub counts_deliveries: bool,
    /// Whether the app gets the signal `task_received` for each task that the executor gets, so that none of these may
    /// return.
    pub is_observed: bool,
    /// Whether so many results and messages wait for their servers that no further task may start.
    pub is_held_back: bool,
}

impl Facts {
    pub(crate) fn new(now: Instant) -> Self {
        Facts {
            visibility_timeout: None,
            now,
            wall: DateTime::UNIX_EPOCH,
            slots: 0,
            load: 0,
            celery_count: 0,
            is_from_step: false,
            boost: 0,
            ended: 0,
            mean: Duration::ZERO,
            round_trip: Duration::ZERO,
            has_claim: true,
            exempts: true,
            counts_deliveries: false,
            is_observed: false,
            is_held_back: false,
        }
    }
}

pub(crate) enum Input<T> {
    /// Further deliveries come by a new session. The value says whether its queues share one prefetch limit.
    Opened(SharedPrefetch),
    /// A queue has a new consumer, with the limit that `Machine::opening` has returned.
    Subscribed(QueueId, QueueRules),
    Unsubscribed(QueueId),
    /// A delivery shows that its queue counts returns.
    CountsDeliveries(QueueId),
    /// A delivery is a task, perhaps with an ETA in the future.
    Received(T, Option<DateTime<Utc>>),
    /// A delivery is a task that has already run. So the broker has lost acknowledgements, probably thousands of them.
    Repeated,
    /// A task was settled, has left its slot, or has ended.
    Left(Report),
    RateChanged(String, Option<Rate>),
    /// Whether the limit store has a task that may start.
    StoreIsDue(bool),
    /// The limit store has had its chance at a free slot, so the queues are next.
    StoreHadTurn,
    /// Another worker has started, and may want a share of the tasks that wait for a rate limit.
    Joined,
    /// The answer to [`Action::Ask`], if there is one: whether the redelivered task runs, waits, or ends without a run.
    Judged(Option<Fate>),
    /// The answers to [`Action::Recall`], [`Action::Renew`] and [`Action::Poll`].
    Recalled(Vec<T>),
    Renewed(QueueId),
    Polled(QueueId, Option<QueueLoad>),
    /// The deliveries of an [`Action::Fetch`] are received. With true, there were as many as it asked for.
    Fetched(QueueId, bool),
}

pub(crate) enum Action<T: Task> {
    /// Give it to the executor. One that `is_ahead` has no free slot yet, and may be recalled.
    Start { task: T, is_ahead: bool },
    /// Take from the executor what has not started.
    Recall,
    /// Move it to the limit store.
    Offer(T),
    /// Ask the judge, for the first time or again.
    Ask { question: T::Question, is_first: bool },
    /// Settle it without a run.
    End(T, Fate),
    /// Put them back at their places in their queues.
    Return(Vec<T>),
    /// Requeue a parked countdown that is due, so that the broker delivers it again.
    Unpark(T::Parked),
    /// So many more deliveries of the named queue are exempt from the limit, or fewer if the number is negative.
    Exempt(Arc<str>, isize),
    /// Set the limit of the session, and how many settlements may wait for each other.
    Limit(Prefetch, usize),
    /// Replace a RabbitMQ consumer by one with this limit. With `drains`, the old one first gets what is in flight.
    Renew { queue: QueueId, limit: Prefetch, drains: bool },
    /// Take up to so many messages from a queue, whatever the limit of its consumer is.
    Fetch(QueueId, usize),
    /// Count the messages and consumers of a queue.
    Poll(QueueId),
}

/// The prefetch limit and its parts, as `inspect stats` shows them.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Prefetching {
    /// The most unsettled deliveries, without those that wait for their ETA; none if there is no limit.
    pub(crate) limit: Option<u16>,
    /// The part of the limit that is for tasks which can run.
    pub(crate) window: u16,
    /// The deliveries that wait for their ETA.
    pub(crate) scheduled: usize,
    /// The deliveries that wait for their rate limit.
    pub(crate) rate_limited: usize,
    /// Tasks of earlier connections that still run and keep their slots.
    pub(crate) orphaned: usize,
}
