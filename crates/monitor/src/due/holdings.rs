//! Sums up by queue which tasks the workers hold, for the count of due tasks (`due.rs`).
//!
//! A worker states that in its heartbeats, or in answers to remote control (`cluster/held.rs`).

use std::collections::BTreeMap;

use crate::cluster::{Cluster, Countdowns, Worker};
use crate::history::timeline::Change;

/// Seconds for which a lost worker may still have tasks: it may only be cut off, and by default Redis returns its messages
/// after five minutes.
const LOST: f64 = 360.0;
/// Seconds after which the answer of a worker without heartbeats is outdated. A large cluster is asked less often.
const ANSWER_AGE: f64 = 60.0;
const ANSWER_AGE_IF_LARGE: f64 = 900.0;

/// What the workers of one queue have said.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Holding {
    pub due: u64,
    /// The tasks that wait for their ETA in the worker that has the most of them.
    pub countdowns: Option<Countdowns>,
    /// Whether any of the workers is online.
    pub are_present: bool,
    /// Whether any of the workers may have more due tasks than it has stated.
    pub are_vague: bool,
    /// The oldest of the times at which each worker last stated its tasks.
    pub spoke: Option<f64>,
    /// When a worker last left or was lost.
    pub departed: f64,
}

pub(crate) struct Holdings<'a> {
    queues: BTreeMap<&'a str, Holding>,
    /// Workers that have not named their queues may consume any.
    unplaced: Holding,
}

impl<'a> Holdings<'a> {
    pub(crate) fn of(cluster: &'a Cluster, now: f64) -> Self {
        let (mut queues, mut unplaced) = (BTreeMap::<&str, Holding>::new(), Holding::default());
        let answer_age = if cluster.is_large() { ANSWER_AGE_IF_LARGE } else { ANSWER_AGE };
        for worker in cluster.workers.values().filter(|one| one.is_online() || now - one.since < LOST) {
            let standing = Holding::without_tasks(worker, now - answer_age);
            match &worker.queues {
                Some(names) => names.iter().for_each(|name| queues.entry(name).or_default().add(standing)),
                None => unplaced.add(standing),
            }
            if !worker.is_online() {
                continue;
            }
            let held = worker.held.as_ref();
            let mut listed = 0;
            for (name, &(due, countdowns)) in held.iter().flat_map(|held| &held.queues) {
                queues.entry(name).or_default().add(Holding { due, countdowns, ..standing });
                listed += due;
            }
            // Every heartbeat counts the active tasks, and is newer than an answer. If the worker has only one queue,
            // the active tasks beyond those in its answer belong to that queue.
            if let Some(name) =
                worker.only_queue().filter(|_| held.is_none_or(|held| !held.is_from_heartbeat))
            {
                let active = worker.reported.active.unwrap_or(0).min(u32::MAX.into());
                queues.entry(name).or_default().due += active.saturating_sub(listed);
            }
        }
        Holdings { queues, unplaced }
    }

    pub(crate) fn of_queue(&self, name: &str) -> Holding {
        let mut holding = self.queues.get(name).copied().unwrap_or_default();
        holding.add(self.unplaced);
        holding
    }
}

impl Holding {
    /// What a worker adds to each of its queues besides tasks: whether it is there, and how well it is known.
    fn without_tasks(worker: &Worker, answered_since: f64) -> Self {
        if !worker.is_online() {
            return Holding {
                are_vague: worker.status == Change::LOST,
                departed: worker.since,
                ..Holding::default()
            };
        }
        let held = worker.held.as_ref();
        // Only a worker with heartbeats has an interval. The answer of any other counts if it is recent enough.
        let (spoke, is_answered) = match worker.interval() {
            // A worker with heartbeats is asked only while it runs a task, so an empty answer is outdated.
            Some(_) => {
                (worker.reported.heartbeats.last().copied(), held.is_some_and(|held| !held.queues.is_empty()))
            }
            None => (held.map(|held| held.at), held.is_some_and(|held| held.at > answered_since)),
        };
        // A worker must be asked unless its heartbeats list its tasks, or show that it holds only the active ones.
        let are_vague = worker.must_be_asked() && !is_answered;
        Holding { are_present: true, are_vague, spoke, ..Holding::default() }
    }

    fn add(&mut self, other: Holding) {
        self.due += other.due;
        self.countdowns = self.countdowns.into_iter().chain(other.countdowns).max_by_key(|known| known.count);
        self.are_present |= other.are_present;
        self.are_vague |= other.are_vague;
        self.spoke = self.spoke.into_iter().chain(other.spoke).reduce(f64::min);
        self.departed = self.departed.max(other.departed);
    }
}
