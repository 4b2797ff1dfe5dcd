//! A deployment: its servers and workers, the tasks that it gets, and its faults. This is data only.

mod fault;
mod generate;
mod limits;
mod scenarios;
mod summary;

use std::ops::Range;

use serde_json::Value;

pub use self::fault::{Fault, Kind, Target};
pub use self::generate::{generate, generate_refusal};
pub use self::limits::generate_limited;
pub use self::scenarios::{SCENARIOS, Size, scenarios};

/// The seconds after which a call that hangs is ended.
pub const TIME_LIMIT: f64 = 2.0;
/// The seconds between two attempts of a call.
pub const RETRY_AFTER: f64 = 1.0;
/// The seconds for an item of a resumable call.
pub const ITEM: f64 = 0.25;
/// The seconds after which a message expires, by its own option or by a policy.
pub const EXPIRES: f64 = 4.0;
/// The seconds that a rollback loses.
pub const ROLLED_BACK: f64 = 2.0;
/// A countdown that outlasts every play.
const DISTANT: f64 = 1800.0;

#[derive(Debug, Clone, Default)]
pub struct Deployment {
    pub name: String,
    /// `rabbitmq`, `rabbitmq-cluster`, `redis`, `redis-cluster`, `postgresql`, `sqlite`, `sqs` or `pubsub`.
    pub broker: &'static str,
    /// Whether the census adds countdowns to the length of the queues, where PostgreSQL keeps them.
    pub queues_countdowns: bool,
    pub has_quorum_queues: bool,
    /// The definition of a policy for the first queue on RabbitMQ.
    pub policy: Option<Value>,
    /// That of the quorum queues.
    pub delivery_limit: Option<usize>,
    /// Whether the broker has a receiver for every message: an alternate exchange, or a client that listens to all channels.
    pub has_catch_all: bool,
    /// Whether the broker is a full Redis that evicts the keys of a busy cache, and any other that expires.
    pub has_cache: bool,
    /// Whether all reach PostgreSQL through PgBouncer.
    pub has_pooler: bool,
    /// Whether the URL of PostgreSQL names its standby too. Otherwise a failover changes where its address leads.
    pub has_two_hosts: bool,
    /// A queue that RabbitMQ deletes when its consumer goes.
    pub fleeting_queue: Option<usize>,
    /// Whether the app waits for the broker's confirmations, and retries its sends without end.
    pub confirms: bool,
    pub store: Store,
    /// One that passes within the play.
    pub visibility_timeout: Option<f64>,
    /// Whether faults of the network hit only the way to the broker.
    pub spares_store: bool,
    /// What is wrong with the name of the broker and the store, from the first faults on.
    pub names: Option<Names>,
    pub limits: Option<LimitStore>,
    pub pool: &'static str,
    pub coroutines: Option<Coroutines>,
    /// What the network adds to each round trip, in microseconds.
    pub delay: u64,
    /// Whether each worker counts as a machine of its own.
    pub are_apart: bool,
    /// Whether the workers run without mingle and gossip.
    pub are_strangers: bool,
    /// Whether they send no heartbeat events.
    pub are_quiet: bool,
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
    /// The bytes of a further argument of each call.
    pub padding: usize,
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

/// Where celeriac awaits the tasks, if they are `async def`. Celery runs them under `asyncio.run`, in the drawn pool.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Coroutines {
    InDrawnPool,
    InAsyncioPool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Names {
    /// Each lookup takes longer than `broker_connection_timeout`.
    Slow,
    /// The first of two addresses answers no packet.
    DeadFirst,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum LimitStore {
    Redis,
    Sentinels,
    Sqlite,
    /// A server of its own.
    Postgres,
    /// The broker's database, by the broker's URL.
    Broker,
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
    /// Whether it starts only after the revokes, while the slots of the others are held.
    pub joins: bool,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Program {
    /// The worker that is judged: celeriac, or Celery as the reference.
    Tested,
    Celery,
}

/// A call of a task.
#[derive(Debug, Clone, Default)]
pub struct Call {
    pub queue: usize,
    pub is_late: bool,
    pub seconds: f64,
    pub countdown: f64,
    /// Whether it keeps its slot until the driver releases it.
    pub holds: bool,
    /// Both happen while the slots are held.
    pub expires: bool,
    pub is_revoked: bool,
    /// The earlier call whose id it has.
    pub id_of: Option<usize>,
    /// How often it retries before it succeeds.
    pub retries: usize,
    /// Whether it runs until its time limit.
    pub hangs: bool,
    /// Whether its first run never ends, as on a socket without a timeout.
    pub sticks: bool,
    /// Whether it asks to be requeued, more often than the delivery limit allows.
    pub refuses: bool,
    /// Whether it takes a lock as in Celery's cookbook, and sends a message at its end. A run that meets the lock does nothing.
    pub locks: bool,
    /// If it is resumable, the number of items that it works through.
    pub items: usize,
    /// Only one call with this key may run.
    pub key: Option<usize>,
    pub limit: Option<Limit>,
    pub result: Kept,
    pub handoff: Handoff,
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

/// How a call leads to the next one of its job.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub enum Handoff {
    /// By the job's chain or chord.
    #[default]
    Step,
    Callback,
    /// It fails, and the next call is its errback.
    Errback,
    /// The next call takes its id.
    Replacement,
}

/// Calls that are sent together. The last one of a chord is its body.
#[derive(Debug, Clone)]
pub struct Job {
    pub is_chord: bool,
    pub calls: Range<usize>,
}

/// Jobs are sent. After so many starts and then a pause, all faults happen at once. The next step follows their end.
///
/// Starts count from the release of the slots. With none, the faults come before that release, but a refusal begins with it.
#[derive(Debug, Clone, Default)]
pub struct Step {
    pub jobs: Vec<Job>,
    pub starts: usize,
    pub pause: f64,
    pub faults: Vec<Fault>,
}

/// What a scenario asks for beyond being no worse than Celery.
#[derive(Debug, Clone, Default)]
pub struct Demands {
    /// Celery's workers do not play, and no harm is allowed.
    pub is_strict: bool,
    /// The seconds for which a slot may idle beside a runnable task, beyond those with Celery.
    pub idle: f64,
    /// The further seconds for which a play waits for a missing call while nothing moves.
    pub patience: f64,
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

    /// The broker of Celery's play. On PostgreSQL or a Redis Cluster, it would use celeriac's transport and share its defects.
    pub fn reference_broker(&self) -> &'static str {
        if ["postgresql", "redis-cluster"].contains(&self.broker) { "redis" } else { self.broker }
    }

    /// What Celery plays.
    pub fn reference(&self) -> Self {
        Deployment {
            broker: self.reference_broker(),
            has_pooler: false,
            has_two_hosts: false,
            ..self.clone()
        }
    }

    pub fn faults(&self) -> impl Iterator<Item = &Fault> {
        self.steps.iter().flat_map(|step| &step.faults)
    }

    pub fn has_fault(&self, kind: Kind) -> bool {
        self.faults().any(|fault| fault.kind == kind)
    }

    /// Whether a fault needs a broker of its own.
    pub fn hits_broker(&self) -> bool {
        self.faults().any(|fault| fault.target == Target::Broker && !fault.spares_neighbours())
    }

    /// Each fault with each worker whose processes or connections it can break.
    pub fn hits(&self) -> impl Iterator<Item = (&Fault, &Worker)> {
        self.faults().filter(|fault| fault.kind != Kind::StallLog).flat_map(|fault| {
            let workers = self.workers.iter().enumerate();
            workers.filter(|(number, _)| fault.reaches(*number)).map(move |(_, worker)| (fault, worker))
        })
    }

    pub fn has_refusal(&self) -> bool {
        self.faults().any(Fault::is_refusal)
    }

    /// Whether the faults pass while all slots are held.
    pub fn has_faults_at_rest(&self) -> bool {
        !self.has_refusal() && self.calls.iter().any(|call| call.holds && self.steps[call.step].starts == 0)
    }

    pub fn without_faults(&self) -> Self {
        let mut calm = Deployment { name: format!("{} without faults", self.name), ..self.clone() };
        calm.broker = if self.broker == "rabbitmq-cluster" { "rabbitmq" } else { self.broker };
        calm.steps.iter_mut().for_each(|step| step.faults.clear());
        (calm.names, calm.visibility_timeout, calm.has_two_hosts) = (None, None, false);
        calm.calls.iter_mut().for_each(|call| call.sticks = false);
        // A holder is long only to outlast a fault.
        calm.calls.iter_mut().filter(|call| call.holds).for_each(|call| call.seconds = call.seconds.min(1.0));
        calm
    }

    /// The same with `celeriac_delivery = "celery"`, and no setting that turns a cure on again.
    pub fn with_preset(mut self) -> Self {
        self.name += " as celery";
        self.settings["celeriac_delivery"] = "celery".into();
        self.settings.as_object_mut().map(|settings| settings.remove("celeriac_lost_after"));
        self
    }

    pub fn has_preset(&self) -> bool {
        self.settings["celeriac_delivery"] == "celery"
    }

    pub fn slots(&self) -> usize {
        self.workers.iter().map(|worker| worker.concurrency).sum()
    }

    /// That of Celery's worker.
    pub fn prefetch_count(&self, worker: &Worker) -> usize {
        worker.concurrency * self.settings["worker_prefetch_multiplier"].as_u64().unwrap_or(4) as usize
    }

    /// The seconds of silence after which a worker counts as dead.
    pub fn lost_after(&self) -> f64 {
        let setting = self.settings["celeriac_lost_after"].as_f64().unwrap_or(300.0);
        setting.min(self.visibility_timeout.unwrap_or(setting))
    }

    /// Whether Celery's workers answer remote control, and check a waiting task again, while their slots are held.
    pub fn has_census(&self) -> bool {
        self.pool == "prefork" && self.broker != "sqlite"
    }

    fn add_queue(&mut self) -> usize {
        self.queues += 1;
        self.queues - 1
    }
}

impl Call {
    pub fn is_cancelled(&self) -> bool {
        self.expires || self.is_revoked
    }

    /// What the result store has after its last attempt.
    pub fn final_state(&self) -> &'static str {
        if self.handoff == Handoff::Errback { "FAILURE" } else { "SUCCESS" }
    }

    pub fn is_distant(&self) -> bool {
        self.countdown >= DISTANT
    }
}
