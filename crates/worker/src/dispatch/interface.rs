//! What goes into the machine, and what comes out.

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
    /// What is left of it while only the broker has its message.
    type Parked;
    /// What the judge is told.
    type Question;

    fn ticket(&self) -> &Ticket;
    fn ticket_mut(&mut self) -> &mut Ticket;
    /// Shows remote control why it waits.
    fn show(&self, state: State);
    /// The same for each delivery of one call.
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
    /// All queues share a limit, which may be zero.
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
    /// Whether they lower only a count that RabbitMQ is asked to share among the queues, as in Celery 5.7.
    pub reduces_only_shared: bool,
    /// Whether short tasks raise the prefetch count, and whether long ones also lower it.
    pub grows: bool,
    pub shrinks: bool,
    /// `worker_disable_prefetch`.
    pub is_disabled: bool,
    /// The most tasks that wait for a slot, where a full pool keeps Celery from polling.
    pub beyond_slots: Option<usize>,
    /// `celeriac_fetch_past_countdowns`.
    pub fetches_past_countdowns: bool,
    pub eta_task_limit: usize,
    /// `task_acks_late`.
    pub acks_late: bool,
    pub obeys_rates: bool,
    pub has_store: bool,
}

impl Rules {
    /// Whether the worker holds the messages that Celery's would. On RabbitMQ, Celery ignores `worker_disable_prefetch`.
    pub(crate) fn is_standard(&self) -> bool {
        !(self.is_adaptive || self.is_disabled && self.broker == Broker::Credit)
    }
}

/// What a queue allows.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct QueueRules {
    /// The worker may be without a consumer for a while.
    pub can_pause: bool,
    /// It may drop a message that returns, or put it at its end.
    pub counts_deliveries: bool,
    /// It drops messages for their age, their number, or a few returns.
    pub drops: bool,
    /// A new consumer would lose its place, to the next worker or in a stream.
    pub is_ordered: bool,
    /// When a node crashes, a quorum queue takes back only the deliveries of consumers that are not cancelled.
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
    /// The executor's own count of its tasks. It is lower while a strategy collects some.
    pub load: usize,
    /// Celery's prefetch count, where 0 is no limit, and whether a step has set it.
    pub celery_count: usize,
    pub is_from_step: bool,
    /// The count that the executor asks for.
    pub boost: usize,
    /// How many tasks have ended, and how long the last ones took.
    pub ended: u64,
    pub mean: Duration,
    pub round_trip: Duration,
    /// Whether the broker has lately confirmed that the deliveries are this worker's.
    pub has_claim: bool,
    /// Whether it obeys [`Action::Exempt`].
    pub exempts: bool,
    /// Whether it may drop a message that returns.
    pub counts_deliveries: bool,
    /// Whether the app hears of each task that the executor gets, so that none of these may return.
    pub is_observed: bool,
    /// Whether waiting writes keep further tasks from starting.
    pub is_held_back: bool,
}

impl Facts {
    /// The facts before anything is measured.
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
    /// Further deliveries come by a new session.
    Opened(SharedPrefetch),
    /// A queue has a new consumer with the opening limit.
    Subscribed(QueueId, QueueRules),
    Unsubscribed(QueueId),
    /// A delivery shows that its queue counts returns.
    CountsDeliveries(QueueId),
    /// A delivery is a task, perhaps with an ETA in the future.
    Received(T, Option<DateTime<Utc>>),
    /// A delivery is a task that has run. The broker has forgotten acknowledgements, probably thousands.
    Repeated,
    /// A task was settled, has left its slot, or has ended.
    Left(Report),
    RateChanged(String, Option<Rate>),
    /// Whether the limit store has a task that may start.
    StoreIsDue(bool),
    StoreHadTurn,
    /// A worker has started.
    Joined,
    /// The answer to [`Action::Ask`], if there is one.
    Judged(Option<Fate>),
    Recalled(Vec<T>),
    Renewed(QueueId),
    Polled(QueueId, Option<QueueLoad>),
    /// The deliveries of an [`Action::Fetch`] are received. With true, there were as many as it asked for.
    Fetched(QueueId, bool),
}

pub(crate) enum Action<T: Task> {
    /// Give it to the executor. One that is ahead of the slots may be recalled.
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
    /// Have it delivered again.
    Unpark(T::Parked),
    /// So many more deliveries of a queue are exempt from the limit.
    Exempt(Arc<str>, isize),
    /// Set the limit of the session, and how many settlements may wait for each other.
    Limit(Prefetch, usize),
    /// Replace a consumer. One that `drains` first gets what is in flight.
    Renew { queue: QueueId, limit: Prefetch, drains: bool },
    /// Take so many messages of a queue past its consumer.
    Fetch(QueueId, usize),
    /// Count the messages and consumers of a queue.
    Poll(QueueId),
}

/// What the prefetch limit depends on.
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
