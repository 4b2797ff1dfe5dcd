//! Compares the runs of two groups of workers, name by name: is a deploy's new group worse than the old one?
//!
//! A *run* is one finished execution of a task. The counts of the runs give a verdict, and "not worse" is a *pass*. A
//! *doubt* is a reason not to trust a pass, such as a stale history or a new worker that has died. Any doubt turns a
//! verdict other than "worse" into "undecided". A *label* is the number that stands for a text in the history.
//!
//! | file | purpose |
//! |---|---|
//! | `groups` | which runs are new and which old, and when both groups ran |
//! | `queues` | which old runs belong to the queues of the new workers |
//! | `roster` | when workers were there, and what they have stated |
//! | `row` | the figures of one task name |
//! | `verdict`, `chance` | what the counts show and rule out; no I/O |
//! | `health` | whether the new workers live and work |

mod chance;
mod groups;
mod health;
mod queues;
mod roster;
mod row;
#[cfg(test)]
mod tests;
mod verdict;

use std::collections::{BTreeMap, HashMap};

use rusqlite::Connection;
use rustc_hash::FxHashMap;
use serde::Serialize;

pub(crate) use self::groups::Choice;
use self::groups::{Group, Groups};
use self::health::Health;
use self::roster::Roster;
use self::row::Counts;
pub(crate) use self::row::{Finding, Row, Side};
pub(crate) use self::verdict::Verdict;
use crate::history::histogram::Histogram;
use crate::history::runs::{self, Stored};
use crate::history::timeline;
use crate::text::{counted, iso, seconds};

/// The most classes of exceptions that a row names for one group.
const MAX_EXCEPTIONS: usize = 5;
/// The most doubts beside the reason.
const MAX_DOUBTS: usize = 10;
/// Seconds after which a history is stale. A monitor that keeps up notes the time each second.
const STALE: f64 = 10.0;

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Comparison {
    pub verdict: Verdict,
    /// A sentence that explains the verdict.
    pub reason: String,
    /// What else stands in the way of a pass, in sentences.
    pub doubts: Vec<String>,
    /// With a pass, the most by which the share of failed runs may have risen, from 0 to 1.
    pub possible_rise: Option<f64>,
    /// The queues that are compared. An empty list means all.
    pub queues: Vec<String>,
    pub new: Group,
    pub old: Group,
    /// The time in which both groups ran, in seconds since 1970.
    pub since: Option<f64>,
    pub until: Option<f64>,
    /// A row for each task name. The names that are clearly worse come first.
    pub tasks: Vec<Row>,
}

/// The sums over the runs of one task name in one group.
#[derive(Default)]
struct Tally {
    counts: Counts,
    times: Histogram,
    /// The number of runs for the label of each exception class.
    exceptions: BTreeMap<i32, u64>,
}

impl Comparison {
    /// Chooses the groups, judges their runs of the time in which both ran, and then collects the doubts.
    pub(crate) fn read(db: &Connection, choice: &Choice, now: f64) -> rusqlite::Result<Self> {
        let (mut runs, labels, roster) =
            (runs::since(db, choice.since)?, runs::labels(db)?, Roster::read(db)?);
        let groups = Groups::choose(db, choice, &runs, &labels, &roster)?;
        let shared = groups.shared_time(&roster, &labels, now);
        let shared = shared.map(|(since, until)| (since.max(choice.since), until.max(choice.since)));
        let (since, until) = shared.unzip();
        runs.retain(|(_, run)| {
            shared.is_some_and(|(since, until)| (since..=until).contains(&run.at))
                && groups.of(run.worker, run.software).is_some()
        });
        queues::retain_own(db, &mut runs, (&groups, &roster, &labels), since.unwrap_or(now))?;
        let mut tasks = rows(runs.iter(), &groups, &labels);
        let judged = verdict::judge(&mut tasks);
        tasks.sort_by(|one, other| one.rank().cmp(&other.rank()));
        let [mut new, mut old] = groups.described();
        new.runs = tasks.iter().map(|row| row.new.counts.runs).sum();
        old.runs = tasks.iter().map(|row| row.old.counts.runs).sum();

        let mut doubts = Vec::from_iter(staleness(db, now)?);
        match (new.workers, old.workers, shared) {
            (0, 0, _) => doubts.push("No task has run on a worker that sends task events.".to_owned()),
            (0, ..) => doubts.push(format!("No task has run on a worker that matches {}.", new.name)),
            (_, 0, _) => {
                doubts.push(format!("No task has run on another group of workers than {}.", new.name))
            }
            (.., None) => doubts.push("The two groups have never run at the same time.".to_owned()),
            // The health of the workers is judged only from a history that is current.
            (.., Some((since, until))) if doubts.is_empty() => {
                doubts =
                    Health { groups: &groups, roster: &roster, labels: &labels, runs: &runs, since, now }
                        .doubts(db)?;
                // Runs that have ended longer ago than a restart may take could be those of an earlier deploy.
                if now - until > groups::RESTART {
                    doubts.push(format!("The groups have not run together for {}.", seconds(now - until)));
                }
                // The new workers may have broken while the monitor missed events, so the runs since the last such gap
                // must pass on their own.
                if let (Some((_, end)), Verdict::NotWorse) =
                    (timeline::gaps(db, since)?.pop(), judged.verdict)
                {
                    let later = runs.iter().filter(|(_, run)| run.at >= end);
                    if verdict::judge(&mut rows(later, &groups, &labels)).verdict != Verdict::NotWorse {
                        doubts.push(format!(
                            "The history has a gap until {}, and the runs since then do not pass yet.",
                            iso(end)
                        ));
                    }
                }
            }
            _ => {}
        }
        doubts.splice(..0, tasks.iter().filter_map(unawaited).take(MAX_DOUBTS / 2));

        let (verdict, reason) = match judged.verdict {
            Verdict::Worse => (Verdict::Worse, judged.reason),
            verdict if doubts.is_empty() => (verdict, judged.reason),
            // The first doubt becomes the reason. If the counts are undecided too, their reason is the last doubt.
            verdict => {
                doubts.extend((verdict == Verdict::Undecided && !tasks.is_empty()).then_some(judged.reason));
                (Verdict::Undecided, doubts.remove(0))
            }
        };
        doubts.truncate(MAX_DOUBTS);
        let possible_rise = judged.possible_rise.filter(|_| verdict == Verdict::NotWorse);
        let queues = Vec::from_iter(groups.queues);
        Ok(Comparison { verdict, reason, doubts, possible_rise, queues, new, old, since, until, tasks })
    }
}

impl Tally {
    /// This group's half of a row. `other` is the tally of the same task name in the other group.
    fn side(&self, other: &Tally, labels: &HashMap<i32, String>) -> Side {
        let mut own: Vec<_> =
            self.exceptions.iter().filter(|(id, _)| !other.exceptions.contains_key(id)).collect();
        own.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
        let classes = own.into_iter().filter_map(|(id, _)| labels.get(id)).filter(|class| !class.is_empty());
        Side {
            counts: self.counts,
            run_p50: self.times.percentile(0.5),
            run_p95: self.times.percentile(0.95),
            own_exceptions: classes.take(MAX_EXCEPTIONS).cloned().collect(),
        }
    }
}

fn staleness(db: &Connection, now: f64) -> rusqlite::Result<Option<String>> {
    Ok(match timeline::complete_until(db)?.map(|time| now - time) {
        None => Some("The history is not current: its monitor has never received events.".to_owned()),
        Some(age) => (age > STALE).then(|| {
            format!(
                "The history ends {} ago: its monitor has stopped, is cut off, or is behind.",
                seconds(age)
            )
        }),
    })
}

/// The doubt about an `async def` task that has "succeeded" on Celery, which never awaits its coroutine. Runs of either
/// group count, because the app loses these tasks without an error.
fn unawaited(row: &Row) -> Option<String> {
    let runs = Some(row.new.counts.unawaited + row.old.counts.unawaited).filter(|runs| *runs > 0)?;
    Some(format!(
        "The task {} has succeeded {} without running. Send an async def task only to queues that none of Celery's \
         workers consume.",
        row.name,
        counted(runs, "time")
    ))
}

fn rows<'a>(
    runs: impl Iterator<Item = &'a Stored>,
    groups: &Groups,
    labels: &HashMap<i32, String>,
) -> Vec<Row> {
    let mut by_name = FxHashMap::<i32, [Tally; 2]>::default();
    for (name, run) in runs {
        let Some(group) = groups.of(run.worker, run.software) else { continue };
        let tally = &mut by_name.entry(*name).or_default()[group];
        tally.counts.add(run.marks);
        run.seconds.into_iter().for_each(|seconds| tally.times.add(seconds));
        let is_troubled = run.marks != 0; // a bit each for failed, retried, repeated and not awaited
        if is_troubled {
            *tally.exceptions.entry(run.error).or_default() += 1;
        }
    }
    let row = |(name, [new, old]): (i32, [Tally; 2])| {
        let name = labels.get(&name).filter(|name| !name.is_empty())?.clone();
        Some(Row::new(name, new.side(&old, labels), old.side(&new, labels)))
    };
    by_name.into_iter().filter_map(row).collect()
}
