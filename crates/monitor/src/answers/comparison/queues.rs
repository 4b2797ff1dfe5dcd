//! Which runs of the old workers belong to the queues of the new workers.

use std::collections::HashMap;

use rusqlite::Connection;
use rustc_hash::FxHashSet;

use super::groups::Groups;
use super::roster::Roster;
use crate::history::runs::{self, Stored};

/// Drops the runs of the task names that reach the old workers only through queues that the new workers do not consume.
///
/// Celery's events do not name the queue. So a name stays only if it was seen in one of the new workers' queues, on a
/// new worker, or on a worker without other queues. Runs have numbers (*labels*) in place of names.
pub(super) fn retain_own(
    db: &Connection,
    runs: &mut Vec<Stored>,
    (groups, roster, labels): (&Groups, &Roster, &HashMap<i32, String>),
    since: f64,
) -> rusqlite::Result<()> {
    let labels_where = |has: &dyn Fn(&str) -> bool| -> FxHashSet<i32> {
        labels.iter().filter(|(_, text)| has(text)).map(|(label, _)| *label).collect()
    };
    // The old workers that also consume other queues.
    let mut with_others =
        labels_where(&|name| roster.queues(name).is_some_and(|own| !own.is_subset(&groups.queues)));
    let canaries: FxHashSet<_> = groups.canaries.iter().filter_map(|canary| canary.label).collect();
    with_others.retain(|worker| !canaries.contains(worker));
    if groups.queues.is_empty() || !runs.iter().any(|(_, run)| with_others.contains(&run.worker)) {
        return Ok(());
    }
    let queues = labels_where(&|name| groups.queues.contains(name));
    let mut names = FxHashSet::from_iter(runs::names_in(db, queues, canaries, since)?);
    names.extend(runs.iter().filter(|(_, run)| !with_others.contains(&run.worker)).map(|(name, _)| *name));
    runs.retain(|(name, _)| names.contains(name));
    Ok(())
}
