//! Decides whether a busy worker *yields*: it lets the limit store give the key of its waiting task to other tasks.
//!
//! A key would idle while its first task waits for a slot. But a task that always yields starts only if a slot and its key happen
//! to be free together. So the worker stops yielding after [`MAX_MISSES`] *misses*, in which it has yielded and then had a slot.

use std::collections::BTreeMap;
use std::time::Duration;

use celeriac_limits::{Backlog, Source};
use tokio::time::Instant;

/// A shorter yield is no miss, because the store lets no other task pass so soon.
const UNNOTICED: Duration = Duration::from_secs(2);

/// Most keys are free most of the time, so further chances usually spare the key its wait.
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
    /// `is_stuck` says that all slots have long tasks.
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

    pub(super) fn note_start(&mut self, queue: &str, task: &str) {
        self.0.retain(|source, _| source.queue != queue || source.task != task);
    }
}
