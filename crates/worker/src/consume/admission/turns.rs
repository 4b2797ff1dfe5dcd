//! Decides whether a busy worker *yields*: it lets other tasks pass its own in the limit store, where both wait for the
//! same limit key. It decides that for each *source*, which is a queue with a task name.
//!
//! Without yielding, a key would be unused while its first task waits for a slot. But a task that always yields starts
//! only if a slot and its key happen to be free together. So the worker stops yielding after [`MAX_MISSES`] *misses*:
//! times when it has yielded and then had a slot, without starting a task of that source.

use std::collections::BTreeMap;
use std::time::Duration;

use celeriac_limits::{Backlog, Source};
use tokio::time::Instant;

/// A shorter yield is no miss, because the store lets no other task pass so soon.
const UNNOTICED: Duration = Duration::from_secs(2);

/// Most keys are free most of the time, so a task usually starts within a few chances, and no key has to be kept for
/// it.
const MAX_MISSES: u8 = 3;

#[derive(Clone, Copy, Default)]
struct Turn {
    yields_since: Option<Instant>,
    misses: u8,
}

/// The sources whose tasks have waited for a slot of this worker.
#[derive(Default)]
pub(super) struct Turns(BTreeMap<Source, Turn>);

impl Turns {
    /// `backlogs` counts the waiting tasks of each source in the store. `is_stuck` says that all slots have long tasks.
    pub(super) fn update(&mut self, backlogs: &[Backlog], is_stuck: bool, now: Instant) {
        let before = std::mem::take(&mut self.0);
        for Backlog { source, .. } in backlogs.iter().filter(|backlog| backlog.waiting > 0) {
            let mut turn = before.get(source).copied().unwrap_or_default();
            if is_stuck && turn.misses < MAX_MISSES {
                turn.yields_since.get_or_insert(now);
            } else if let Some(since) = turn.yields_since.take() {
                turn.misses += u8::from(now >= since + UNNOTICED);
            }
            self.0.extend((turn.yields_since.is_some() || turn.misses > 0).then(|| (source.clone(), turn)));
        }
    }

    pub(super) fn yields(&self, source: &Source) -> bool {
        self.0.get(source).is_some_and(|turn| turn.yields_since.is_some())
    }

    /// Forgets the misses of a source, because one of its tasks starts.
    pub(super) fn note_start(&mut self, queue: &str, task: &str) {
        self.0.retain(|source, _| source.queue != queue || source.task != task);
    }
}
