//! Finds the signs that new workers (*canaries*) are unhealthy, which the outcomes of their runs cannot show.
//!
//! A canary may be lost or keep restarting, hang in a task, or take no tasks while the old workers do. Each sign is a
//! *doubt*, a sentence that keeps the comparison of the two groups from passing. A *label* is the number that stands
//! for a name in the history, and the *roster* lists when each worker has joined, left or was lost.

use std::collections::{BTreeMap, HashMap};

use rusqlite::{Connection, Result};
use rustc_hash::FxHashMap;

use super::groups::{Canary, Groups, NEW, OLD, RESTART};
use super::roster::Roster;
use crate::answers::running::overdue;
use crate::history::runs::{self, Stored};
use crate::history::timeline::Change;
use crate::text::{counted, seconds};

/// The new group must have ended a run within so many seconds.
const RECENT: f64 = 120.0;
/// Seconds for which a worker's events may be on their way.
const IN_TRANSIT: f64 = 5.0;
/// The accepted chance of a false alarm: that a healthy canary gets no task by bad luck, and is reported.
const LEVEL: f64 = 0.001;
/// How many of the newest tasks are read to see which workers still receive tasks.
const EXAMINED: u32 = 20_000;

pub(super) struct Health<'a> {
    pub groups: &'a Groups,
    pub roster: &'a Roster,
    pub labels: &'a HashMap<i32, String>,
    /// The runs that are compared, and the start of the time in which both groups ran.
    pub runs: &'a [Stored],
    pub since: f64,
    pub now: f64,
}

impl Health<'_> {
    pub(super) fn doubts(&self, db: &Connection) -> Result<Vec<String>> {
        // For the new and the old group, the number of runs by the label of each worker.
        let mut counts = [FxHashMap::<i32, u64>::default(), FxHashMap::default()];
        for (_, run) in self.runs {
            if let Some(group) = self.groups.of(run.worker, run.software) {
                *counts[group].entry(run.worker).or_default() += 1;
            }
        }
        let (mut doubts, mut online) = (Vec::new(), Vec::new());
        for canary in &self.groups.canaries {
            match self.interruption(canary) {
                Some(doubt) => doubts.push(format!("The new worker {} {doubt}.", canary.name)),
                None if self.roster.is_online(&canary.name) => online.push(canary),
                None => {}
            }
        }
        if doubts.is_empty() && online.is_empty() {
            doubts.push("No new worker is online.".to_owned());
        }
        doubts.extend(self.hanging(db, &online, &counts)?);
        doubts.extend(self.passed_over(db, &online, &counts)?);
        let last_run = online.iter().filter_map(|canary| canary.last_run).reduce(f64::max);
        match last_run.map(|at| self.now - at) {
            Some(idle) if idle > RECENT => {
                doubts.push(format!("The new workers have finished no task for {}.", seconds(idle)));
            }
            None if doubts.is_empty() => {
                doubts.push("No new worker that is online has run a task.".to_owned())
            }
            _ => {}
        }
        Ok(doubts)
    }

    /// Describes a canary's loss or restarts, if they are a doubt. One clean restart may be the deploy itself, so it is
    /// no doubt once the canary has finished a task after it.
    fn interruption(&self, canary: &Canary) -> Option<String> {
        let changes = self.roster.changes(&canary.name);
        let last = changes.last().filter(|last| last.at >= self.since)?;
        let ago = |change: &Change| seconds(self.now - change.at);
        if last.kind == Change::LOST {
            return Some(format!("is lost: it went without a shutdown {} ago", ago(last)));
        }
        // The canary's own changes begin with the first join after another software last ran under its name.
        let own =
            changes.iter().skip_while(|change| change.at < canary.after || change.kind != Change::JOINED);
        let ends: Vec<_> =
            own.filter(|change| change.kind != Change::JOINED && change.at >= self.since).collect();
        let deaths: Vec<_> = ends.iter().filter(|end| end.kind == Change::LOST).collect();
        let recent = ends.iter().filter(|end| self.now - end.at <= RESTART).count() as u64;
        // `RESTART` is ten minutes: a worker that has stayed up for so long counts as stable.
        match deaths[..] {
            [_, _, ..] => {
                Some(format!("keeps restarting: it was lost {}", counted(deaths.len() as u64, "time")))
            }
            _ if recent > 1 => Some(format!(
                "keeps restarting: it has stopped {} in {}",
                counted(recent, "time"),
                seconds(RESTART)
            )),
            [death] if self.now - death.at <= RESTART => {
                Some(format!("was lost {} ago, and must stay up for {}", ago(death), seconds(RESTART)))
            }
            _ if last.kind == Change::JOINED && !ends.is_empty() && canary.last_run < Some(last.at) => {
                Some(format!("has finished no task since its restart {} ago", ago(last)))
            }
            _ => None,
        }
    }

    /// Finds the task names of which the canaries have more overdue tasks than the old group, relative to the number of
    /// each group's runs. A task is overdue if it runs far longer than is usual for its name.
    fn hanging(
        &self,
        db: &Connection,
        online: &[&Canary],
        counts: &[FxHashMap<i32, u64>; 2],
    ) -> Result<Vec<String>> {
        let is_old = |name: &str| counts[OLD].keys().any(|id| self.name(*id) == name);
        let (all, mut by_name) = (overdue(db, self.now)?, BTreeMap::<_, [Vec<_>; 2]>::new());
        for late in &all {
            let (name, worker) = (late.task.name.as_deref(), late.task.worker().unwrap_or_default());
            let is_new = online.iter().any(|canary| canary.name == worker);
            if let Some(group) = if is_new { Some(NEW) } else { is_old(worker).then_some(OLD) } {
                by_name.entry(name.unwrap_or("a task")).or_default()[group].push((worker, late.seconds));
            }
        }
        let [new_runs, old_runs] = counts.each_ref().map(|counts| counts.values().sum::<u64>());
        let doubts = by_name.into_iter().filter_map(|(name, [new, old])| {
            let (worker, time) =
                new.first().filter(|_| new.len() as u64 * old_runs > old.len() as u64 * new_runs)?;
            let time = seconds(*time);
            Some(format!(
                "The new worker {worker} may hang: it has run {name} for {time}, far longer than usual."
            ))
        });
        Ok(doubts.collect())
    }

    /// Finds idle canaries that seem to take no tasks any more. A canary's share of the earlier runs is its chance to
    /// get a task. It is reported if the old workers have since received so many tasks in a row that luck cannot
    /// explain it.
    ///
    /// It counts tasks by their receipt, because the old workers may still finish those that they had prefetched.
    fn passed_over(
        &self,
        db: &Connection,
        online: &[&Canary],
        counts: &[FxHashMap<i32, u64>; 2],
    ) -> Result<Vec<String>> {
        let idle_since = |canary: &Canary| {
            let joined = self.roster.changes(&canary.name).last().map(|change| change.at);
            canary.last_run.or(joined).unwrap_or(self.since)
        };
        let idle: Vec<_> =
            online.iter().filter(|canary| self.now - idle_since(canary) > IN_TRANSIT).collect();
        let mut receipts = FxHashMap::<i32, Vec<f64>>::default();
        if !idle.is_empty() {
            let names: rustc_hash::FxHashSet<_> = self.runs.iter().map(|(name, _)| *name).collect();
            for (name, worker, at) in runs::receipts(db, EXAMINED)? {
                receipts.entry(worker).or_default().extend(names.contains(&name).then_some(at));
            }
        }
        let doubts = idle.into_iter().filter_map(|canary| {
            let (name, since, queues) = (&canary.name, idle_since(canary), self.roster.queues(&canary.name));
            if queues.is_some_and(|queues| queues.is_empty()) {
                return Some(format!("The new worker {name} consumes no queue."));
            }
            // Peers are the old workers that may share a queue with it. `missed` counts their tasks since it fell idle.
            let (mut peers, mut their_runs, mut missed) = (0, 0, 0);
            for (worker, runs) in &counts[OLD] {
                let both = queues.zip(self.roster.queues(self.name(*worker)));
                if both.is_none_or(|(own, theirs)| !own.is_disjoint(theirs)) {
                    let later = receipts.get(worker).into_iter().flatten().filter(|at| **at > since);
                    (peers, their_runs, missed) =
                        (peers + 1, their_runs + runs, missed + later.count() as u64);
                }
            }
            // Each worker is credited with one more run, so that a canary without runs has a share above 0.
            let own = canary.label.and_then(|label| counts[NEW].get(&label)).map_or(1, |runs| runs + 1);
            let share = own as f64 / (own + their_runs.saturating_sub(missed) + peers) as f64;
            // The chance to miss that many tasks by luck, times the number of canaries, since each could be unlucky.
            ((1.0 - share).powf(missed as f64) * online.len() as f64 <= LEVEL).then(|| {
                let (time, tasks) = (seconds(self.now - since), counted(missed, "task"));
                format!(
                    "The new worker {name} has finished no task for {time}, while the old ones took {tasks}."
                )
            })
        });
        Ok(doubts.collect())
    }

    fn name(&self, label: i32) -> &str {
        self.labels.get(&label).map_or("", String::as_str)
    }
}
