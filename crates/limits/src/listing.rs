//! What a limit store shows to operators. Reading it changes nothing.
//!
//! An entry is a task in the store, and a holder is an entry with a permit. A source is a queue with the name of a
//! task, and its backlog has the counts of its entries.

use serde::{Deserialize, Serialize};

use crate::exchange::{Backlog, Source};

/// What to list besides the workers and the backlogs.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Query {
    /// How many lanes to list, the longest first.
    pub lanes: u32,
    /// How many stalled lanes to list: those whose entries have waited longest without any start.
    pub still: u32,
    /// How many unique keys to list, the newest first.
    pub locks: u32,
    /// These lanes and unique keys as well, if they exist.
    pub named: Vec<String>,
    /// The entry of the task with this id, with its lane.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub task_id: Option<String>,
    /// The most holders, and the most waiting entries, to list for each lane.
    pub entries: u32,
    /// The number of waiting entries that are left out at the start of each lane.
    pub offset: u64,
}

/// The state of a store.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Listing {
    /// The names of the workers that have a lease.
    pub workers: Vec<String>,
    /// The number of all clients that have one, operators too.
    pub client_count: u64,
    /// All sources that have entries. A listing leaves their field `due_in` empty.
    pub backlogs: Vec<Backlog>,
    /// The number of all lanes.
    pub lane_count: u64,
    pub lanes: Vec<Lane>,
    /// The unique keys that the query asks for.
    pub locks: Vec<Lock>,
    /// The entry of the query's task.
    pub found: Option<Entry>,
    /// The names of the brokers that share the store, the oldest first. Except for that one, a broker's unique keys end
    /// with `@` and its name.
    pub brokers: Vec<String>,
    /// When the store last turned out to have lost data, in seconds since 1970.
    pub lost_at: Option<f64>,
}

/// A unique key that drops or delays calls.
#[derive(Debug, Clone, Deserialize)]
pub struct Lock {
    /// `unique:` and the key.
    pub name: String,
    /// The id of the task that has it.
    pub task_id: String,
    /// That task, unless it has succeeded or waits for its retry.
    pub entry: Option<Entry>,
    /// After that task has succeeded, the seconds that are left of its `unique_period`.
    pub period: Option<f64>,
}

impl Listing {
    /// The number of entries of a queue that wait.
    pub fn waiting_in(&self, queue: &str) -> u64 {
        self.backlogs
            .iter()
            .filter(|backlog| backlog.source.queue == queue)
            .map(|backlog| backlog.waiting)
            .sum()
    }
}

/// The tasks of one key.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Lane {
    /// `concurrency:`, `rate:`, `queue:` or `unique:`, and the key.
    pub name: String,
    /// The number of its permits.
    pub running: u64,
    /// The number of its entries that wait.
    pub waiting: u64,
    /// For how many seconds entries have waited in it, and none has started.
    pub still: Option<f64>,
    /// Entries that have a permit.
    pub holders: Vec<Entry>,
    /// Entries that wait, in their order.
    pub next: Vec<Entry>,
}

/// A task in the store.
#[derive(Debug, Clone, Deserialize)]
pub struct Entry {
    pub id: String,
    pub task_id: String,
    pub source: Source,
    pub lane: String,
    #[serde(default)]
    pub unique: Option<String>,
    /// The key under which its start counts for a rate limit.
    pub rate: String,
    /// The worker that has its permit.
    #[serde(default)]
    pub worker: Option<String>,
    /// For how many seconds it has had its permit, or else has waited.
    pub seconds: f64,
}
