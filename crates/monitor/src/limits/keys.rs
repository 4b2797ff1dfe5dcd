//! The keys in the store of limits, for the command and the page. These types are the command's JSON.

use std::collections::BTreeSet;

use celeriac_limits::{Entry, Lane, Listing, Query, Store};
use serde::Serialize;

use crate::error::Error;
use crate::text::{count, counted, seconds};

/// So many tasks of each key are read for a list of keys.
const SAMPLE: u32 = 3;

#[derive(Debug, Clone, Serialize)]
pub struct Keys {
    /// The numbers of the whole store.
    pub key_count: u64,
    pub running: u64,
    pub waiting: u64,
    pub workers: Vec<String>,
    pub keys: Vec<Key>,
}

#[derive(Debug, Clone, Serialize)]
pub struct Key {
    pub name: String,
    /// The limits of its next task, or else of a holder.
    pub concurrency_limit: Option<u32>,
    pub starts_per_second: Option<f64>,
    pub running: u64,
    pub waiting: u64,
    pub holders: Vec<Task>,
    pub next: Vec<Task>,
}

#[derive(Debug, Clone, Serialize)]
pub struct Task {
    pub id: String,
    pub name: String,
    pub queue: String,
    pub rate_key: String,
    pub worker: Option<String>,
    /// For how long it has run, or waited.
    pub seconds: f64,
}

/// The names in the store that a key may mean.
pub(super) fn lanes_of(key: &str) -> Vec<String> {
    ["", "concurrency:", "rate:"].map(|kind| format!("{kind}{key}")).into()
}

impl Keys {
    pub async fn longest(store: &Store, lanes: u32) -> Result<Self, Error> {
        Ok(store.list(Query { lanes, entries: SAMPLE, ..Query::default() }).await?.into())
    }

    pub async fn named(store: &Store, key: &str, entries: u32) -> Result<Self, Error> {
        Ok(store.list(Query { named: lanes_of(key), entries, ..Query::default() }).await?.into())
    }

    pub fn summary(&self) -> String {
        let (keys, workers) = (counted(self.key_count, "key"), counted(self.workers.len() as u64, "worker"));
        format!("{keys}, {} running, {} waiting, {workers}", count(self.running), count(self.waiting))
    }
}

impl From<Listing> for Keys {
    fn from(Listing { workers, backlogs, lane_count, lanes, .. }: Listing) -> Self {
        let key = |Lane { name, running, waiting, holders, next }: Lane| {
            let source = next.first().or(holders.first()).map(|entry| &entry.source);
            let rule =
                backlogs.iter().find(|backlog| Some(&backlog.source) == source).map(|backlog| backlog.rule);
            Key {
                name,
                concurrency_limit: rule.map(|rule| rule.concurrency).filter(|limit| *limit > 0),
                starts_per_second: rule
                    .filter(|rule| rule.interval > 0)
                    .map(|rule| 1e6 / rule.interval as f64),
                running,
                waiting,
                holders: holders.into_iter().map(Task::from).collect(),
                next: next.into_iter().map(Task::from).collect(),
            }
        };
        Keys {
            key_count: lane_count,
            running: backlogs.iter().map(|backlog| backlog.running).sum(),
            waiting: backlogs.iter().map(|backlog| backlog.waiting).sum(),
            workers,
            keys: lanes.into_iter().map(key).collect(),
        }
    }
}

impl From<Entry> for Task {
    fn from(Entry { task_id, source, rate, worker, seconds, .. }: Entry) -> Self {
        Task { id: task_id, name: source.task, queue: source.queue, rate_key: rate, worker, seconds }
    }
}

impl Key {
    /// Its limits in words.
    pub fn limit(&self) -> String {
        let rate = self.starts_per_second.map(|rate| match rate {
            1.0.. => format!("{} a second", (rate * 100.0).round() / 100.0),
            _ => format!("one in {}", seconds(1.0 / rate)),
        });
        let limits: Vec<_> =
            self.concurrency_limit.map(|limit| format!("{limit} at once")).into_iter().chain(rate).collect();
        if limits.is_empty() { "none in the cluster".to_owned() } else { limits.join(", ") }
    }

    /// The workers of the listed holders.
    pub fn workers(&self) -> String {
        let names: BTreeSet<_> = self.holders.iter().filter_map(|task| task.worker.as_deref()).collect();
        let more = (self.running > self.holders.len() as u64).then_some("…");
        names.into_iter().chain(more).collect::<Vec<_>>().join(", ")
    }
}
