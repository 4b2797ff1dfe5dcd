//! The parts that a task's end counts before it is committed. Only the commit shows whether one of them is the last of
//! its chord, and the body is then needed.

use std::sync::Mutex;

use celeriac_broker::lock::lock;
use celeriac_protocol::{Signature, TaskMeta};
use celeriac_results::ChordPart;

#[derive(Default)]
pub(crate) struct UncommittedParts(Mutex<Vec<Part>>);

pub(super) struct Part {
    pub group: String,
    pub index: Option<i64>,
    pub outcome: TaskMeta,
    pub body: Signature,
}

impl UncommittedParts {
    pub(super) fn add(&self, part: Part) {
        lock(&self.0).push(part);
    }

    /// Removes those of one chord.
    pub(super) fn take(&self, group: &str) -> Vec<Part> {
        lock(&self.0).extract_if(.., |part| part.group == group).collect()
    }

    pub(crate) fn clear(&self) {
        lock(&self.0).clear();
    }
}

impl Part {
    pub(super) fn for_store(&self) -> ChordPart<'_> {
        let TaskMeta { id, state, result, .. } = &self.outcome;
        ChordPart { group: &self.group, index: self.index, id, state, result, again: true }
    }
}
