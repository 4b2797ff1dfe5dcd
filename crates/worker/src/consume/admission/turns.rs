//! Decides whether a busy worker lets other tasks of a key go first.
//!
//! A key would idle while its first task waits for a slot, so the worker yields. But a task that always yields starts only if
//! a slot and its key happen to be free together. So after one missed slot, the key is kept for the next.

use std::collections::BTreeMap;
use std::time::Duration;

use celeriac_limits::{Backlog, Source};
use tokio::time::Instant;

/// The store passes no source that has yielded for less.
const UNNOTICED: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
enum Turn {
    YieldedAt(Instant),
    Kept,
}

/// The sources whose tasks have waited for a slot of this worker.
#[derive(Default)]
pub(super) struct Turns(BTreeMap<Source, Turn>);

impl Turns {
    /// `is_stuck` says that all slots have long tasks.
    pub(super) fn update(&mut self, backlogs: &[Backlog], is_stuck: bool, now: Instant) {
        let before = std::mem::take(&mut self.0);
        for Backlog { source, .. } in backlogs.iter().filter(|backlog| backlog.waiting > 0) {
            let turn = match before.get(source) {
                Some(Turn::YieldedAt(at)) if !is_stuck => (now >= *at + UNNOTICED).then_some(Turn::Kept),
                Some(turn) => Some(*turn),
                None => is_stuck.then_some(Turn::YieldedAt(now)),
            };
            self.0.extend(turn.map(|turn| (source.clone(), turn)));
        }
    }

    pub(super) fn yields(&self, source: &Source) -> bool {
        matches!(self.0.get(source), Some(Turn::YieldedAt(_)))
    }

    pub(super) fn note_start(&mut self, queue: &str, task: &str) {
        self.0.retain(|source, _| source.queue != queue || source.task != task);
    }
}
