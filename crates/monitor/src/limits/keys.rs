//! The keys in the limit store, for the command `limits` and the monitor's page. These types are the command's JSON.
//!
//! A *key* names the calls that share one limit, and its *holders* are those that run. A *unique key* admits one call
//! at a time, and may refuse others for a *period* after its success. In the store's own terms, a key is a lane, a
//! unique key is a lock, a task is an entry, and a backlog has the counts and the limits of one queue and task name.

use std::collections::BTreeSet;

use celeriac_limits::{Entry, Exchange, Lane, Listing, Lock, Query, Store};
use serde::Serialize;

use crate::app::Client;
use crate::error::Error;
use crate::text::{count, counted, seconds};

/// So many tasks of each key are read for a list of keys.
const SAMPLE: u32 = 3;

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Keys {
    /// The numbers of the whole store.
    pub key_count: u64,
    pub running: u64,
    pub waiting: u64,
    pub workers: Vec<String>,
    pub keys: Vec<Key>,
    pub unique_keys: Vec<UniqueKey>,
    /// The task whose id was asked for.
    pub task: Option<Task>,
    /// When the store last lost data, in seconds since 1970.
    pub lost_at: Option<f64>,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct UniqueKey {
    pub name: String,
    /// The task that has it, and what that does.
    pub task_id: String,
    pub state: String,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Key {
    pub name: String,
    /// The limits of its next task, or else of a holder. The store has 0 for no limit, and microseconds between starts.
    pub concurrency_limit: Option<u32>,
    pub starts_per_second: Option<f64>,
    pub running: u64,
    pub waiting: u64,
    /// For how long tasks have waited, and none has started.
    pub still_seconds: Option<f64>,
    pub holders: Vec<Task>,
    pub next: Vec<Task>,
}

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Task {
    pub id: String,
    pub name: String,
    pub queue: String,
    pub key: String,
    /// The key under which its start counts for a rate limit.
    pub rate_key: String,
    pub unique_key: Option<String>,
    pub worker: Option<String>,
    /// For how long it has run, or waited.
    pub seconds: f64,
}

impl Keys {
    /// The `lanes` keys with the most waiting tasks, and as many of the newest unique keys.
    pub(crate) async fn longest(store: &Store, lanes: u32) -> Result<Self, Error> {
        Ok(store.list(Query { lanes, locks: lanes, entries: SAMPLE, ..Query::default() }).await?.into())
    }

    /// The keys of this name, or the task with this id and its key.
    pub(crate) async fn named(
        client: &Client,
        store: &Store,
        key: &str,
        entries: u32,
    ) -> Result<Self, Error> {
        let (named, task_id) = (client.lanes_of(key).await?, Some(key.to_owned()));
        Ok(store.list(Query { named, task_id, entries, ..Query::default() }).await?.into())
    }

    /// Where the task is whose id was asked for.
    pub(crate) fn whereabouts(&self) -> Option<String> {
        let Task { name, key, worker, seconds: time, .. } = self.task.as_ref()?;
        Some(match worker {
            Some(worker) => {
                format!("This call of {name} has had the key {key} for {}, on {worker}.", seconds(*time))
            }
            None => format!("This call of {name} has waited {} for the key {key}.", seconds(*time)),
        })
    }

    pub(crate) fn summary(&self) -> String {
        let (keys, workers) = (counted(self.key_count, "key"), counted(self.workers.len() as u64, "worker"));
        format!("{keys}, {} running, {} waiting, {workers}", count(self.running), count(self.waiting))
    }
}

impl From<Listing> for Keys {
    fn from(Listing { workers, backlogs, lane_count, lanes, locks, found, lost_at, .. }: Listing) -> Self {
        let key = |Lane { name, running, waiting, still, holders, next }: Lane| {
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
                still_seconds: still,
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
            unique_keys: locks.into_iter().map(UniqueKey::from).collect(),
            task: found.map(Task::from),
            lost_at,
        }
    }
}

/// Releases a unique key from its holder and its period, so that the next call runs. Returns a sentence about that.
pub(crate) async fn free(client: &Client, store: &Store, key: &str) -> Result<String, Error> {
    let locks = store.list(Query { named: client.lanes_of(key).await?, ..Query::default() }).await?.locks;
    let lock = locks.first().ok_or_else(|| Error::Refused(format!("no task has the unique key {key:?}")))?;
    if locks.len() > 1 {
        let names: Vec<_> = locks.iter().take(10).map(|lock| &*lock.name).collect();
        return Err(Error::Refused(format!("several keys have this name; choose one: {}", names.join(" "))));
    }
    // A client without a name is an operator. It leaves the store after this one request.
    store
        .client("")
        .exchange(Exchange { frees: vec![lock.name.clone()], leaves: true, ..Exchange::default() })
        .await?;
    Ok(format!("Freed {} from the task {}.", lock.name, lock.task_id))
}

impl From<Lock> for UniqueKey {
    fn from(Lock { name, task_id, entry, period }: Lock) -> Self {
        let state = match (entry, period) {
            (Some(Entry { worker: Some(worker), seconds: time, .. }), _) => {
                format!("on {worker} for {}", seconds(time))
            }
            (Some(entry), _) => format!("waiting for {}", seconds(entry.seconds)),
            (None, Some(left)) => format!("succeeded; its period ends in {}", seconds(left)),
            (None, None) => "waiting for its retry".to_owned(),
        };
        UniqueKey { name, task_id, state }
    }
}

impl From<Entry> for Task {
    fn from(Entry { task_id, source, lane, unique, rate, worker, seconds, .. }: Entry) -> Self {
        Task {
            id: task_id,
            name: source.task,
            queue: source.queue,
            key: lane,
            rate_key: rate,
            unique_key: unique,
            worker,
            seconds,
        }
    }
}

impl Key {
    pub(crate) fn limit(&self) -> String {
        // This lane has the calls that wait while another call of their unique key runs.
        if self.name.starts_with("unique:") {
            return "1 at once".to_owned();
        }
        let rate = self.starts_per_second.map(|rate| match rate {
            1.0.. => format!("{} a second", (rate * 100.0).round() / 100.0),
            _ => format!("one in {}", seconds(1.0 / rate)),
        });
        let limits: Vec<_> =
            self.concurrency_limit.map(|limit| format!("{limit} at once")).into_iter().chain(rate).collect();
        if limits.is_empty() { "none in the cluster".to_owned() } else { limits.join(", ") }
    }

    /// The workers of the listed holders.
    pub(crate) fn workers(&self) -> String {
        let names: BTreeSet<_> = self.holders.iter().filter_map(|task| task.worker.as_deref()).collect();
        let more = (self.running > self.holders.len() as u64).then_some("…");
        names.into_iter().chain(more).collect::<Vec<_>>().join(", ")
    }
}
