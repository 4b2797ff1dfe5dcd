//! What a store shows to operators. Reading it changes nothing.

use serde::{Deserialize, Serialize};

use crate::exchange::{Backlog, Source};

/// What to list besides the workers and the backlogs.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Query {
    /// So many lanes, the longest first.
    pub lanes: u32,
    /// These lanes as well, if they exist.
    pub named: Vec<String>,
    /// The most holders, and the most waiting entries, of each.
    pub entries: u32,
    /// The number of waiting entries that are left out at the start of each.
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
    /// All sources that have entries. They have no `due_in`.
    pub backlogs: Vec<Backlog>,
    /// The number of all lanes.
    pub lane_count: u64,
    /// The lanes of the query.
    pub lanes: Vec<Lane>,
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
    /// `concurrency:`, `rate:` or `queue:`, and the key.
    pub name: String,
    /// The number of its permits.
    pub running: u64,
    /// The number of its entries that wait.
    pub waiting: u64,
    /// Entries that have a permit.
    pub holders: Vec<Entry>,
    /// Entries that wait, in their order.
    pub next: Vec<Entry>,
}

/// A task in the store.
#[derive(Debug, Clone, Deserialize)]
pub struct Entry {
    /// The id of the entry.
    pub id: String,
    /// The id of the task.
    pub task_id: String,
    /// Its source.
    pub source: Source,
    /// Its rate key.
    pub rate: String,
    /// The worker that has its permit.
    #[serde(default)]
    pub worker: Option<String>,
    /// For how many seconds it has had its permit, or else has waited.
    pub seconds: f64,
}
