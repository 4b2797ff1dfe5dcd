//! A deployment: its servers and workers, the tasks that it gets, and its faults. This is data only.

mod generate;
mod limits;
mod scenarios;

use std::fmt;
use std::ops::Range;

use serde_json::Value;

pub use self::generate::generate;
pub use self::limits::generate_limited;
pub use self::scenarios::{SCENARIOS, Size, scenarios};

/// The seconds after which a call that hangs is ended.
pub const TIME_LIMIT: f64 = 2.0;
/// The seconds between two attempts of a call.
pub const RETRY_AFTER: f64 = 1.0;
/// The seconds for an item of a resumable call.
pub const ITEM: f64 = 0.25;

#[derive(Debug, Clone, Default)]
pub struct Deployment {
    pub name: String,
    /// `rabbitmq`, `rabbitmq-cluster`, `redis`, `sqlite`, `sqs` or `pubsub`.
    pub broker: &'static str,
    pub has_quorum_queues: bool,
    /// The definition of a policy for all queues of RabbitMQ.
    pub policy: Option<Value>,
    pub store: Store,
    pub limits: Option<LimitStore>,
    pub pool: &'static str,
    /// What the network adds to each round trip, in microseconds.
    pub delay: u64,
    /// Whether each worker counts as a machine of its own.
    pub are_apart: bool,
    /// Whether a worker has only the tasks of its own queues.
    pub has_partial_code: bool,
    pub has_statedb: bool,
    pub queues: usize,
    /// The queue of a second app, which has the same name and another result store.
    pub second_app: Option<usize>,
    /// Settings of the app beyond the defaults.
    pub settings: Value,
    pub workers: Vec<Worker>,
    /// A call's number is its place here.
    pub calls: Vec<Call>,
    pub steps: Vec<Step>,
    pub demands: Demands,
}

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub enum Store {
    #[default]
    None,
    Redis,
    Sql,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum LimitStore {
    Redis,
    Sentinels,
    Sqlite,
}

/// The options of a task, by the names in `app.py`.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Limit {
    Concurrency,
    /// The same with a rate.
    Rate,
    Unique,
    /// Celery's `rate_limit`, which needs no key.
    Throttle,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Worker {
    pub program: Program,
    pub concurrency: usize,
    pub queues: Vec<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Program {
    /// The worker that is judged: celeriac, or Celery in a replay.
    Tested,
    Celery,
    Released,
}

/// A call of a task.
#[derive(Debug, Clone, Default)]
pub struct Call {
    pub queue: usize,
    pub is_late: bool,
    pub seconds: f64,
    pub countdown: f64,
    /// How often it retries before it succeeds.
    pub retries: usize,
    /// Whether it runs until its time limit.
    pub hangs: bool,
    /// If it is resumable, the number of items that it works through.
    pub items: usize,
    /// Only one call with this key may run.
    pub key: Option<usize>,
    pub limit: Option<Limit>,
    pub result: Kept,
    /// The step that sends it, and the calls of its workflow that it waits for.
    pub step: usize,
    pub after: Range<usize>,
}

/// What becomes of a call's result.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub enum Kept {
    #[default]
    Stored,
    Ignored,
    Forgotten,
}

/// Calls that are sent together. The last one of a chord is its body.
#[derive(Debug, Clone)]
pub struct Job {
    pub is_chord: bool,
    pub calls: Range<usize>,
}

/// Jobs are sent. After so many starts and then a pause, all faults happen at once. The next step follows their end.
#[derive(Debug, Clone, Default)]
pub struct Step {
    pub jobs: Vec<Job>,
    pub starts: usize,
    pub pause: f64,
    pub faults: Vec<Fault>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Fault {
    pub kind: Kind,
    pub target: Target,
    /// How long it lasts. For a deploy, this is the grace period.
    pub seconds: f64,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Kind {
    /// SIGKILL for a whole worker or a server, which then starts again.
    Kill,
    KillChild,
    KillMessenger,
    KillMain,
    /// SIGTERM, and SIGKILL after the grace period. The successor starts at once.
    Deploy,
    Freeze,
    /// Nothing passes, and then all of it does.
    Stall,
    /// A firewall forgets the open connections. New ones work, and TCP gives the old ones up in the end.
    Drop,
    Cut,
    Restart,
    /// A replica of Redis takes over.
    Failover,
    /// Redis comes back without its last seconds.
    Rollback,
    /// The broker has no memory left.
    Full,
    DeleteQueue,
    /// Remote control cancels a consumer and adds it again.
    ConsumeAnew,
    /// The worker's clock is set by so many seconds.
    SetClock(i32),
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Target {
    Worker(usize),
    /// A worker, and a number that chooses one of its connections to the broker.
    Connection(usize, usize),
    Broker,
    /// One node of a cluster.
    Node(usize),
    Store,
    Limits,
}

/// What a scenario asks for beyond being no worse than Celery.
#[derive(Debug, Clone, Default)]
pub struct Demands {
    /// No violation is excused by Celery's workers.
    pub is_strict: bool,
    /// The seconds for which a slot may idle beside a runnable task.
    pub idle: f64,
    /// A late task runs again only if its process has died.
    pub once: bool,
    /// The early tasks of a dead worker fail.
    pub verdicts: bool,
    /// After each step, every worker answers a ping and sends heartbeats.
    pub roll_call: bool,
}

impl Deployment {
    /// Adds a call, a chain or a chord to the last step.
    fn send(&mut self, is_chord: bool, calls: impl IntoIterator<Item = Call>) {
        let (first, step) = (self.calls.len(), self.steps.len() - 1);
        self.calls.extend(calls);
        let end = self.calls.len();
        for (number, call) in self.calls.iter_mut().enumerate().skip(first) {
            let from = match is_chord {
                true if number + 1 == end => first,
                true => number,
                false => number.saturating_sub(1).max(first),
            };
            (call.step, call.after) = (step, from..number);
        }
        self.steps[step].jobs.push(Job { is_chord, calls: first..end });
    }

    pub fn faults(&self) -> impl Iterator<Item = &Fault> {
        self.steps.iter().flat_map(|step| &step.faults)
    }
}

impl Fault {
    pub const fn new(kind: Kind, target: Target, seconds: f64) -> Self {
        Fault { kind, target, seconds }
    }

    /// Whether it hits this worker, or a server.
    pub fn reaches(&self, worker: usize) -> bool {
        !matches!(self.target, Target::Worker(other) | Target::Connection(other, _) if other != worker)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} {:?} for {:.1} s", self.kind, self.target, self.seconds)
    }
}

impl fmt::Display for Deployment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Deployment { name, broker, queues, store, pool, delay, .. } = self;
        write!(f, "{name}: {broker}, {queues} queues, store {store:?}, pool {pool}, delay {delay} µs")?;
        self.limits.iter().try_for_each(|limits| write!(f, ", limits in {limits:?}"))?;
        let flags = [
            (self.has_quorum_queues, "quorum queues"),
            (self.are_apart, "separate machines"),
            (self.has_partial_code, "different code"),
            (self.second_app.is_some(), "a second app"),
        ];
        flags.iter().filter(|(is_set, _)| *is_set).try_for_each(|(_, flag)| write!(f, ", {flag}"))?;
        let values = self.policy.iter().chain([&self.settings]).filter(|value| !value.is_null());
        values.into_iter().try_for_each(|value| write!(f, ", {value}"))?;
        for (number, Worker { program, concurrency, queues }) in self.workers.iter().enumerate() {
            write!(f, "\n  worker {number}: {program:?}, {concurrency} slots, queues {queues:?}")?;
        }
        for (number, Step { starts, pause, faults, .. }) in self.steps.iter().enumerate() {
            let count = |is: fn(&Call) -> bool| {
                self.calls.iter().filter(|call| call.step == number && is(call)).count()
            };
            let [calls, late, resumable] =
                [count(|_| true), count(|call| call.is_late), count(|call| call.items > 0)];
            let [forgotten, hanging] =
                [count(|call| call.result == Kept::Forgotten), count(|call| call.hangs)];
            let faults = faults.iter().map(Fault::to_string).collect::<Vec<_>>().join(", ");
            write!(
                f,
                "\n  step {number}: {calls} calls ({late} late, {resumable} resumable, {forgotten} forgotten, {hanging} hang)"
            )?;
            write!(f, "; {pause:.1} s after {starts} starts: {faults}")?;
        }
        Ok(())
    }
}
