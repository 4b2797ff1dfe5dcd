//! Tells the database which tasks run, so that its view `task` can show them. These writes ride with the next poll of
//! any connection of the worker, and a short task that is acknowledged late needs none.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use celeriac_broker::commit::{Batch, Start};
use serde_json::json;

use crate::row;

/// The longest time for which a write waits for a poll.
const DELAY: Duration = Duration::from_millis(50);

/// What the database is told about one run.
pub(super) struct Facts {
    /// It is random, so that no other worker's run has it.
    pub id: i64,
    /// The row that has delivered the task.
    pub message: Option<i64>,
    pub start: Start,
    pub since: Instant,
}

#[derive(Default)]
pub(super) struct Runs {
    /// The runs whose starts no poll has taken, by their times and ids.
    unwritten: BTreeMap<(Instant, i64), Arc<Facts>>,
    /// Further writes, and since when they wait.
    waiting: Option<(Instant, Batch)>,
}

impl Runs {
    pub(super) fn start(&mut self, run: &Arc<Facts>) {
        self.unwritten.insert((run.since, run.id), run.clone());
    }

    /// Drops the start of a run, and returns whether it was still unwritten.
    pub(super) fn withdraw(&mut self, run: &Facts) -> bool {
        self.unwritten.remove(&(run.since, run.id)).is_some()
    }

    pub(super) fn stop(&mut self, run: &Facts) {
        let facts = json!({"write": "stop", "run": run.id, "envelope": 0, "body": 0});
        self.later().push(&facts.to_string(), &[], &[]);
    }

    /// The writes that the next poll makes.
    pub(super) fn later(&mut self) -> &mut Batch {
        &mut self.waiting.get_or_insert_with(|| (Instant::now(), Batch::default())).1
    }

    pub(super) fn due(&self) -> Option<Instant> {
        let first = self.unwritten.keys().next().map(|(since, _)| *since);
        first
            .into_iter()
            .chain(self.waiting.as_ref().map(|(since, _)| *since))
            .min()
            .map(|since| since + DELAY)
    }

    /// The writes for a poll. It has the start of each early task, since it may acknowledge that task.
    pub(super) fn take(&mut self, process: &str, now: Instant) -> Batch {
        let mut batch = self.waiting.take().map(|(_, batch)| batch).unwrap_or_default();
        for (_, run) in
            self.unwritten.extract_if(.., |_, run| run.start.is_early || run.since + DELAY / 2 <= now)
        {
            let Start { task, worker, is_early, .. } = &run.start;
            let details = task.details(worker);
            let facts = json!({
                "write": "start", "run": run.id, "id": row::text(task.id()), "queue": &**task.queue(), "message": run.message.unwrap_or(0),
                "age": now.saturating_duration_since(run.since).as_secs_f64(), "is_early": is_early, "process": process,
                "envelope": details.len(), "body": 0,
            });
            batch.push(&facts.to_string(), &details, &[]);
        }
        batch
    }

    /// Takes back the writes of a poll that has had no answer. Making them twice does no harm.
    pub(super) fn restore(&mut self, mut batch: Batch) {
        if !batch.is_empty() {
            batch.append(self.later());
            *self.later() = batch;
        }
    }
}
