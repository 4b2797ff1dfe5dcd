//! The warnings at a worker's start about options that would silently do nothing.

mod options;
mod scheduler;

use std::collections::BTreeSet;

use celeriac_worker::{Router, Settings};

pub(super) use self::scheduler::check_scheduler;
pub(crate) use self::scheduler::note_scheduler;
use super::App;
use super::queues::tasks_by_queue;

/// Warns of the queues that a worker with these settings does not consume, and of task options without an effect.
pub(super) fn warn(app: &App, settings: &Settings) {
    let mut lines = unconsumed_queues(app, settings);
    lines.extend(options::ineffective_options(app, settings));
    lines.iter().for_each(|line| tracing::warn!("{line}"));
}

/// A line for each queue that gets tasks of this program, and that `task_queues` leaves out.
fn unconsumed_queues(app: &App, settings: &Settings) -> Vec<String> {
    let consumed = settings.consumed();
    let is_chosen = !settings.consume_from.is_empty()
        || !settings.exclude_queues.is_empty()
        || consumed != app.settings().consumed();
    // Whoever chooses queues, as by `-Q` or `-X`, omits the others on purpose. With the exported settings of a Python
    // app, `Exported::choose_queues` gives the warnings.
    if is_chosen || app.0.exported.is_some() {
        return Vec::new();
    }
    let Ok(router) = Router::new(&app.config().task_routes, app.registry()) else { return Vec::new() };
    let mut missed = tasks_by_queue(app.registry(), &router, app.periodic(), &settings.queues.default);
    missed.retain(|queue, _| !consumed.contains(queue));
    let line = |(queue, tasks): (String, BTreeSet<String>)| {
        format!(
            "This worker does not consume the queue {queue}, so it does not run {}. \
             List all its queues in task_queues, or choose them with -Q.",
            Vec::from_iter(tasks).join(", ")
        )
    };
    missed.into_iter().map(line).collect()
}
