//! The [`Exchange`]: the one atomic request by which a client changes the store, and its [`Reply`]. Times are seconds.
//!
//! | term | meaning |
//! |---|---|
//! | entry | a task's message in the store, from its offer until the task has ended |
//! | source | a queue together with the name of a task |
//! | rate key | the key under which starts count for a `global_rate_limit` |
//! | holder | the task that has the lock of a unique key |
//! | to pass | to start before an earlier entry of the same lane, which cannot start |

use std::collections::BTreeMap;

use bytes::Bytes;
use celeriac_broker::HeldRow;
use serde::{Deserialize, Serialize, Serializer};

use crate::keys::Keys;

/// The silence after which a worker loses its permits.
pub const LEASE: f64 = 10.0;
/// Leases age by at most this between two exchanges, so an outage ends none. Each worker has to exchange more often.
pub const MAX_STEP: f64 = 2.5;
/// How long a unique task keeps its lock while its retry is in the broker, where it may get lost.
pub const RETRY_GAP: f64 = 600.0;

/// The numbers that all stores share. Lua reads them as `C`, and `sql/constants.sql` repeats them.
#[derive(Clone, Copy, Serialize)]
pub(crate) struct Constants {
    /// The version of the stored format.
    pub version: u32,
    pub lease: f64,
    pub max_step: f64,
    pub retry_gap: f64,
    /// If a rate-limited start is late, the next ones may come earlier by up to this time.
    pub catch_up: f64,
    /// For how long the ids of past offers are remembered to recognize repeats, and how many at most.
    pub memory: (f64, u32),
    /// When the lock of a retry that never came is deleted.
    pub lock_lifetime: f64,
    /// An entry's position in its lane is its rank times this, plus a serial number. A float holds that exactly.
    pub rank: i64,
    /// Two durations. Once a lane's first entry has been passed for `passing.0`, nothing passes it for `passing.1`, if
    /// its rate allows a start by then. So it cannot starve.
    pub passing: (f64, f64),
    /// A review checks again which entry of a lane may start. These are the most reviews in one exchange, and the most
    /// routine reviews per second.
    pub reviews: (u32, f64),
    /// For how long beyond its period a unique key remembers its last success.
    pub memo: f64,
    /// Losses of data that are noticed within this time count as one.
    pub one_loss: f64,
    /// The most names of brokers that are listed.
    pub brokers: u32,
}

pub(crate) const CONSTANTS: Constants = Constants {
    version: 1,
    lease: LEASE,
    max_step: MAX_STEP,
    retry_gap: RETRY_GAP,
    catch_up: 0.05,
    memory: (600.0, 100_000),
    lock_lifetime: 30.0 * 86_400.0,
    rank: 1 << 44,
    passing: (10.0, 1.0),
    reviews: (50, 200.0),
    memo: 60.0,
    one_loss: 60.0,
    brokers: 100,
};

/// What a client tells the store and asks of it. The store acts on the fields in their order.
#[derive(Debug, Default, Serialize)]
pub struct Exchange {
    /// The names of the client's [broker](crate::Broker). New entries are marked with the first.
    pub brokers: Vec<String>,
    /// A counter that rises whenever the worker gives up the `retries` that it has reported. No worker has those then.
    pub term: u64,
    /// The sources that the worker would run in its next free slot. Entries that no worker serves may be passed.
    pub serves: Vec<Source>,
    /// The sources that it runs too, but holds back for now because of its own `rate_limit` or long tasks.
    pub rests: Vec<Source>,
    /// The state of some of its permits.
    pub holds: Vec<Hold>,
    /// Whether `holds` lists all its permits. The store then takes back any others.
    pub is_complete: bool,
    /// Ids of unique tasks whose retries it has seen, and for how long they keep their locks from now on.
    pub retries: Vec<(String, f64)>,
    /// The sources that it runs. Those of its offers must be among them.
    pub wants: Vec<Want>,
    /// Messages to store.
    pub offers: Vec<Offer>,
    /// The most entries that it takes.
    pub room: usize,
    /// Ids of waiting entries that it takes whatever their limits are.
    pub seizes: Vec<String>,
    /// Unique keys that forget their holders and their periods.
    pub frees: Vec<String>,
    /// Whether this is its last exchange.
    pub leaves: bool,
}

/// A queue and the name of a task. A store knows it as one text.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", from = "String")]
pub struct Source {
    pub queue: String,
    pub task: String,
    /// The name of its broker. It is only set if another broker already has a source with this queue and task.
    pub tag: Option<String>,
}

impl From<Source> for String {
    fn from(source: Source) -> String {
        [source.queue, source.task].into_iter().chain(source.tag).collect::<serde_json::Value>().to_string()
    }
}

impl From<String> for Source {
    fn from(text: String) -> Self {
        let mut parts = serde_json::from_str(&text).unwrap_or_else(|_| vec![String::new(), text]).into_iter();
        Source {
            queue: parts.next().unwrap_or_default(),
            task: parts.next().unwrap_or_default(),
            tag: parts.next(),
        }
    }
}

/// The limits of a task; 0 is none. The first worker that states them sets them, for as long as it lives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Rule {
    /// The most permits of a lane.
    pub concurrency: u32,
    /// The microseconds between two starts of a rate key.
    pub interval: u64,
}

/// A source that a worker runs.
#[derive(Debug, Clone, Serialize)]
pub struct Want {
    pub source: Source,
    /// Its limits on this worker.
    pub rule: Rule,
    /// The most entries of it that the worker takes.
    pub count: usize,
}

/// A message for the store.
#[derive(Debug, Clone, Serialize)]
pub struct Offer {
    /// Identifies the delivery, so that the offer may be repeated.
    pub delivery: String,
    /// The same for each delivery of the message, if that can be recognized.
    pub id: String,
    /// Whether another delivery may have been stored.
    pub is_redelivered: bool,
    pub task_id: String,
    pub source: Source,
    #[serde(flatten)]
    pub keys: Keys,
    /// Entries with a lower one come first.
    pub rank: u8,
    /// The time until it expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<f64>,
    /// Its ETA, in seconds since 1970. Only PostgreSQL's store needs it (`sql/limits/unique.sql`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due: Option<f64>,
    /// For how long the worker has had it.
    pub age: f64,
    /// The id of the task that has sent it. A task is never a duplicate of its parent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// The id of a holder that is revoked, or may have ended before this call came. It does not make the call a
    /// duplicate, unless its `unique_period` lasts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overrides: Option<String>,
    /// The id of a holder that still had no result after this call came. The call is dropped as its duplicate, once
    /// that holder has succeeded or its worker has shown life.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub follows: Option<String>,
    /// Where a broker in PostgreSQL has it. A store in the same database deletes that row as it stores the message.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "serialize_row")]
    pub row: Option<HeldRow>,
    /// What the worker that takes it gets.
    #[serde(skip)]
    pub message: Bytes,
}

fn serialize_row<S: Serializer>(row: &Option<HeldRow>, serializer: S) -> Result<S::Ok, S::Error> {
    let fields = row.as_ref().map(|HeldRow { database, schema, owner, id }| {
        serde_json::json!({"database": database, "schema": schema, "owner": owner, "id": id})
    });
    fields.serialize(serializer)
}

/// A permit of a client. It has all that is needed to restore it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Hold {
    pub permit: String,
    /// The id of its entry.
    pub entry: String,
    pub lane: String,
    #[serde(default)]
    pub state: HoldState,
}

/// What has become of an entry that a client has taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HoldState {
    /// It returns to its lane if the client dies.
    #[default]
    Taken,
    /// It does not return any more.
    Acknowledged,
    /// Its task has run without success.
    Ended,
    Succeeded,
    /// Its task has run and sent a retry, which gets its lock.
    Retried,
    /// It has ended without starting, so it does not count against its rate.
    Skipped,
    /// It returns to its lane without having started, so it does not count against its rate.
    Returned,
    /// It returns to its lane after a start.
    Requeued,
    /// It returns to its lane to continue from a checkpoint. It no longer expires, and the rate does not count it.
    HandedOver,
    /// It is deleted and forgotten, so that its message can be stored anew.
    Removed,
}

impl HoldState {
    /// Whether the permit is given up.
    pub fn is_final(self) -> bool {
        !matches!(self, HoldState::Taken | HoldState::Acknowledged)
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Reply {
    /// The permits among the holds whose entries another worker has got.
    pub lost: Vec<String>,
    /// One for each offer, or none if the store is full.
    pub verdicts: Vec<Verdict>,
    /// New permits, in the order in which their tasks should start.
    pub taken: Vec<Taken>,
    /// All sources that have entries.
    pub backlogs: Vec<Backlog>,
    /// The number of clients that have a lease.
    pub clients: u32,
    /// The names of all brokers, in the answer to a complete exchange.
    pub brokers: Vec<String>,
    /// When the store last turned out to have lost data, in seconds since 1970.
    pub lost_at: Option<f64>,
    /// When the client's lease ends, by the store's clock.
    pub lease: Option<f64>,
}

/// What has become of an offer. It is unrelated to the verdict on a dead worker.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// It is stored, or was before.
    Stored,
    /// It is dropped, because the task with this id does the same work.
    Duplicate(String),
    /// The task with this id holds its unique key, and runs or may expire. The worker asks the result store whether
    /// that task has ended, and repeats the offer with `overrides` or `follows`.
    Running(String),
    /// The task with this id has its unique key, but may be gone. The offer has to be repeated later.
    Doubtful(String),
}

/// An entry with its new permit.
#[derive(Debug, Deserialize)]
pub struct Taken {
    pub hold: Hold,
    pub source: Source,
    /// Whether its task may have started before.
    pub is_redelivered: bool,
    /// The time since it reached a worker.
    pub waited: f64,
    /// The header by which its broker would flag it as revoked. Only a store in the broker's database knows that.
    #[serde(default)]
    pub revoked: Option<String>,
    /// Set if it has come from a broker in the store's own schema.
    #[serde(default)]
    pub origin: Option<Origin>,
    #[serde(skip)]
    pub message: Bytes,
}

/// The row that an entry has been. The fields are as in a [`HeldRow`].
#[derive(Debug, Deserialize)]
pub struct Origin {
    pub database: String,
    pub schema: String,
    pub row: i64,
}

/// The counts of a source's entries.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct Backlog {
    pub source: Source,
    /// The name of its broker. Without one, the source belongs to every broker.
    #[serde(default)]
    pub broker: Option<String>,
    /// Whether no worker has run such tasks for a lease's time.
    #[serde(default)]
    pub is_unserved: bool,
    pub rule: Rule,
    pub waiting: u64,
    /// How many have a permit.
    pub running: u64,
    /// The time until one may start, unless all wait for other tasks.
    #[serde(default)]
    pub due_in: Option<f64>,
}

impl Backlog {
    /// How many wait, by queue and task. A broker with several names may have several sources for one.
    pub fn waiting_by_task(backlogs: &[Backlog]) -> BTreeMap<(&str, &str), u64> {
        let mut counts = BTreeMap::new();
        for Backlog { source, waiting, .. } in backlogs {
            *counts.entry((&*source.queue, &*source.task)).or_default() += waiting;
        }
        counts
    }
}
