//! What a child reports about itself, as opposed to the outcomes of its jobs.

use std::collections::VecDeque;
use std::time::Instant;

use celeriac_protocol::{Map, Value};

use super::event_loop::EventLoop;
use crate::host::message::{parts, unsigned};

/// The most figures in `grown`. Beyond that, the oldest are dropped.
const MAX_GROWN: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Reported {
    /// For each fast path, a shortcut around Celery's code (`python/celeriac/fast`): `on`, or `off` with the reason.
    pub fast_paths: Map,
    pub event_loop: EventLoop,
    /// Whether the child was told to measure its memory (`python/celeriac/messenger/growth.py`).
    pub is_measuring: bool,
    /// The token of a job, and the bytes by which it has grown the child's memory. Kept until the job's outcome
    /// arrives.
    grown: VecDeque<(u64, i64)>,
}

impl Reported {
    /// Records a message about the child itself. Returns false for any other message.
    pub(crate) fn take_in(&mut self, message: &Value) -> bool {
        match parts(message) {
            Some(("paths", [Value::Map(states)])) => self.fast_paths.clone_from(states),
            Some(("loop", [])) => self.event_loop.moved(Instant::now()),
            Some(("loop", [reason, stack])) => {
                self.event_loop
                    .stuck(reason.as_str().unwrap_or_default(), stack.as_str().unwrap_or_default());
            }
            Some(("grew", [token, Value::Int(bytes)])) => {
                self.grown.truncate(MAX_GROWN - 1);
                self.grown.push_front((unsigned(token).unwrap_or(0), *bytes));
            }
            _ => return false,
        }
        true
    }

    pub(crate) fn take_growth(&mut self, token: u64) -> Option<i64> {
        let place = self.grown.iter().rposition(|(grown, _)| *grown == token)?;
        self.grown.remove(place).map(|(_, bytes)| bytes)
    }
}
