//! Divides workers into a new and an old group for a comparison of their task runs, and finds when both groups ran.
//!
//! | term | meaning |
//! |---|---|
//! | software | what a worker runs, such as `Celery 5.6.2`. It lacks the version until the worker's first heartbeat. |
//! | label | the number that stands for a text in the history |
//! | member | one worker name with one software |
//! | canary | a worker of the new group |
//! | roster | the history's record of when workers joined and left, and of their software and queues |
//!
//! A member is new if it matches the pattern `new`, or without that has the newest software. The others are old, unless they
//! fail the pattern `old`, have an unknown software, or share no queue with the canaries.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use rusqlite::Connection;
use rustc_hash::FxHashMap;
use serde::Serialize;

use super::roster::Roster;
use crate::history::runs::{self, Stored};
use crate::history::timeline::Change;
use crate::history::workers;
use crate::text::{NONE, counted};

pub(super) const NEW: usize = 0;
pub(super) const OLD: usize = 1;
/// The most kinds of software in the name of the old group.
const MAX_NAMED: usize = 3;
/// A group that is back within so many seconds has only restarted. Otherwise each crash would begin a new comparison.
pub(super) const RESTART: f64 = 600.0;

/// A start and an end, in seconds since 1970.
type Span = (f64, f64);

/// The operator's choice of groups. Each pattern matches the name or the software of a worker.
#[derive(Debug, Clone, Default)]
pub(crate) struct Choice {
    /// Without it, the newest software.
    pub new: Option<String>,
    /// Without it, all other workers. Either way, only those of the new workers' queues count, if there are any.
    pub old: Option<String>,
    /// Earlier runs do not count.
    pub since: f64,
}

#[derive(Debug, Clone, Default, Serialize)]
pub(crate) struct Group {
    /// A pattern of names, or the software of its workers.
    pub name: String,
    pub workers: usize,
    pub runs: u64,
}

impl Group {
    /// `celeriac 0.5.0: 1 worker, 120 runs`.
    pub(crate) fn summary(&self) -> String {
        let name = if self.name.is_empty() { NONE } else { &self.name };
        format!("{name}: {}, {}", counted(self.workers as u64, "worker"), counted(self.runs, "run"))
    }
}

struct Member {
    /// [`NEW`], [`OLD`], or neither.
    group: Option<usize>,
    first_run: f64,
    last_run: f64,
}

/// A new worker, which may have no runs.
#[derive(Default)]
pub(super) struct Canary {
    pub name: String,
    pub label: Option<i32>,
    pub last_run: Option<f64>,
    /// When another software last ran a task under this worker's name. What happened before is not the canary's.
    pub after: f64,
}

pub(super) struct Groups {
    pub canaries: Vec<Canary>,
    /// The queues of the new workers, if the old group is narrowed to them.
    pub queues: BTreeSet<String>,
    /// By the labels of worker and software.
    members: FxHashMap<(i32, i32), Member>,
    names: [String; 2],
}

impl Groups {
    /// Assigns each member that has runs in `all` to a group, finds the canaries, and names both groups.
    pub(super) fn choose(
        db: &Connection,
        choice: &Choice,
        all: &[Stored],
        labels: &HashMap<i32, String>,
        roster: &Roster,
    ) -> rusqlite::Result<Self> {
        let mut members = FxHashMap::default();
        for (_, run) in all {
            let first = Member { group: None, first_run: run.at, last_run: run.at };
            let member = members.entry((run.worker, run.software)).or_insert(first);
            (member.first_run, member.last_run) = (member.first_run.min(run.at), member.last_run.max(run.at));
        }
        let text = |label: &i32| labels.get(label).map_or("", String::as_str);
        let stated = roster.present_since(choice.since).filter_map(|name| roster.software(name));
        let software = members.keys().map(|(_, software)| text(software)).chain(stated);
        let newest = software.max_by_key(|text| recency(text)).unwrap_or_default();
        let [new, old] =
            [&choice.new, &choice.old].map(|list| list.as_ref().map(|list| runs::matching(db, list)));
        let (new, old) = (new.transpose()?, old.transpose()?);
        // Whether the new group is defined by its software, rather than by the names of workers.
        let is_by_software =
            new.as_ref().is_none_or(|ids| members.keys().any(|(_, software)| ids.contains(software)));
        for ((worker, software), member) in &mut members {
            let matches = |ids: &HashSet<i32>| ids.contains(worker) || ids.contains(software);
            let is_new = new.as_ref().map_or(text(software) == newest, matches);
            // A worker may be new if its software is missing, or is of the newest kind and has no version yet.
            let is_unknown = (is_by_software && text(software).is_empty())
                || (new.is_none() && text(software) == kind(newest));
            let is_old = old.as_ref().map_or(!is_unknown, matches);
            member.group = if is_new { Some(NEW) } else { is_old.then_some(OLD) };
        }
        // A worker that matches is a canary even if it has no runs.
        let matching = choice.new.as_ref().map(|list| workers::matching(db, list)).transpose()?;
        let present =
            roster.present_since(choice.since).filter(|name| match (&matching, roster.software(name)) {
                (None, software) => software == Some(newest),
                (Some(texts), software) => {
                    texts.contains(*name) || software.is_some_and(|text| texts.contains(text))
                }
            });
        let canaries = canaries(&members, labels, present);
        let queues = narrow(&mut members, &canaries, labels, roster);
        // The old group is named by its software, if there are few. `Celery` is left out beside `Celery 5.6.2`.
        let old_members = members.iter().filter(|(_, member)| member.group == Some(OLD));
        let mut others: BTreeSet<_> = old_members.map(|((_, software), _)| text(software)).collect();
        let versioned: BTreeSet<_> =
            others.iter().filter(|text| has_version(text)).map(|text| kind(text)).collect();
        others.retain(|text| !versioned.contains(text));
        let others = match (&choice.new, others.len()) {
            (None, ..=MAX_NAMED) => Vec::from_iter(others).join(", "),
            _ => "all others".to_owned(),
        };
        let names =
            [choice.new.as_deref().unwrap_or(newest).to_owned(), choice.old.clone().unwrap_or(others)];
        Ok(Groups { canaries, queues, members, names })
    }

    /// The group of the member with these labels: [`NEW`], [`OLD`], or neither.
    pub(super) fn of(&self, worker: i32, software: i32) -> Option<usize> {
        self.members.get(&(worker, software))?.group
    }

    /// The new group and the old one.
    pub(super) fn described(&self) -> [Group; 2] {
        [NEW, OLD].map(|group| {
            let workers: BTreeSet<_> = self.members_of(group).map(|(worker, _)| worker).collect();
            Group { name: self.names[group].clone(), workers: workers.len(), runs: 0 }
        })
    }

    /// The latest span in which both groups had a worker. Earlier spans belong to other deploys.
    pub(super) fn shared_time(
        &self,
        roster: &Roster,
        labels: &HashMap<i32, String>,
        now: f64,
    ) -> Option<Span> {
        let spans = |(worker, member): (i32, &Member)| {
            let mut lives = Vec::<Span>::new();
            for change in labels.get(&worker).map_or(&[][..], |name| roster.changes(name)) {
                if let Some((_, end)) = lives.last_mut() {
                    *end = end.min(change.at);
                }
                lives.extend((change.kind == Change::JOINED).then_some((change.at, now)));
            }
            member.spans(&lives)
        };
        let [new, old] = [NEW, OLD].map(|group| joined(self.members_of(group).flat_map(spans).collect()));
        let overlaps = new.iter().flat_map(|new| old.iter().map(|old| (new.0.max(old.0), new.1.min(old.1))));
        overlaps.filter(|(since, until)| since <= until).max_by(|one, other| one.1.total_cmp(&other.1))
    }

    fn members_of(&self, group: usize) -> impl Iterator<Item = (i32, &Member)> {
        let members = self.members.iter().filter(move |(_, member)| member.group == Some(group));
        members.map(|((worker, _), member)| (*worker, member))
    }
}

impl Member {
    /// When this member was present. `lives` are its worker's spans from a join to the next join, leave or loss. Those
    /// that overlap its runs count, and so do the moments of its first and last run, which may lie outside of them.
    fn spans(&self, lives: &[Span]) -> Vec<Span> {
        let (first, last) = (self.first_run, self.last_run);
        let own: Vec<_> = lives.iter().copied().filter(|life| life.0 <= last && first <= life.1).collect();
        if own.is_empty() { vec![(first, last)] } else { [own, vec![(first, first), (last, last)]].concat() }
    }
}

/// The workers with new runs and the `present` ones, unless another software has taken their names since.
fn canaries<'a>(
    members: &FxHashMap<(i32, i32), Member>,
    labels: &'a HashMap<i32, String>,
    present: impl Iterator<Item = &'a str>,
) -> Vec<Canary> {
    let text = |label: &i32| labels.get(label).map_or("", String::as_str);
    let mut all: BTreeMap<_, _> = present.map(|name| (name, Canary::default())).collect();
    for ((worker, _), member) in members.iter().filter(|(_, member)| member.group == Some(NEW)) {
        let canary = all.entry(text(worker)).or_default();
        let last_run = canary.last_run.map_or(member.last_run, |last| last.max(member.last_run));
        (canary.label, canary.last_run) = (Some(*worker), Some(last_run));
    }
    for ((worker, software), member) in members {
        // A software without a version may be the new one before its first heartbeat.
        let is_other = member.group != Some(NEW) && has_version(text(software));
        if let Some(canary) = all.get_mut(text(worker)).filter(|_| is_other) {
            canary.after = canary.after.max(member.last_run);
        }
    }
    all.retain(|_, canary| canary.last_run.is_none_or(|last| last >= canary.after));
    all.into_iter().map(|(name, canary)| Canary { name: name.to_owned(), ..canary }).collect()
}

/// Leaves out the old workers that share no queue with the canaries, and returns the canaries' queues.
///
/// If none shares one, all stay: the app may send a part of its tasks to a queue that is only for new workers.
fn narrow(
    members: &mut FxHashMap<(i32, i32), Member>,
    canaries: &[Canary],
    labels: &HashMap<i32, String>,
    roster: &Roster,
) -> BTreeSet<String> {
    let names: Vec<_> = canaries.iter().map(|canary| canary.name.as_str()).collect();
    let queues = roster.all_queues(&names).unwrap_or_default();
    // The queues of a name that a new worker has taken over say nothing about the old one.
    let shares = |worker: &i32| {
        let name = labels.get(worker).filter(|name| names.binary_search(&name.as_str()).is_err())?;
        Some(!roster.queues(name)?.is_disjoint(&queues))
    };
    let old = members.iter_mut().filter(|(_, member)| member.group == Some(OLD));
    let old: Vec<_> = old.map(|((worker, _), member)| (shares(worker), member)).collect();
    if !old.iter().any(|(shares, _)| *shares == Some(true)) {
        return BTreeSet::new();
    }
    old.into_iter().filter(|(shares, _)| *shares == Some(false)).for_each(|(_, member)| member.group = None);
    queues
}

/// Joins spans that overlap, or that only a restart parts.
fn joined(mut spans: Vec<Span>) -> Vec<Span> {
    spans.sort_by(|one, other| one.0.total_cmp(&other.0));
    spans.dedup_by(|next, last| {
        let is_near = next.0 <= last.1 + RESTART;
        last.1 = if is_near { last.1.max(next.1) } else { last.1 };
        is_near
    });
    spans
}

fn has_version(software: &str) -> bool {
    software.contains(' ')
}

/// A software without its version.
fn kind(software: &str) -> &str {
    software.split(' ').next().unwrap_or_default()
}

/// Greater for a newer software. Any celeriac is newer than any Celery.
fn recency(software: &str) -> (bool, bool, Vec<u64>) {
    let numbers =
        software.split(|letter: char| !letter.is_ascii_digit()).filter_map(|part| part.parse().ok());
    (kind(software) == "celeriac", !software.is_empty(), numbers.collect())
}
