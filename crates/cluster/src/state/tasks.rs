//! The tasks of a monitor's state, with indexes by name, worker and parent. Their number is bounded, and so are the
//! bytes of their *text*: arguments, results, tracebacks and ids.

use std::cmp::Ordering;
use std::sync::Arc;

use celeriac_protocol::Event;
use lru::LruCache;

use super::index::Index;
use super::names::Names;
use super::task::Task;

/// Tasks and their indexes. At the limit, the task without events for the longest time is forgotten.
#[derive(Debug)]
pub(super) struct Tasks {
    pub(super) by_uuid: LruCache<Arc<str>, Task>,
    pub(super) by_type: Index,
    pub(super) by_worker: Index,
    pub(super) by_parent: Index,
    limit: usize,
    text_limit: usize,
    text_size: usize,
}

impl Tasks {
    pub(super) fn new(limit: usize, text_limit: usize) -> Self {
        Tasks {
            by_uuid: LruCache::unbounded(),
            by_type: Index::default(),
            by_worker: Index::default(),
            by_parent: Index::default(),
            limit,
            text_limit,
            text_size: 0,
        }
    }

    /// Applies a `task-*` event. Returns the task's id, and whether the task is new.
    pub(super) fn event(&mut self, uuid: &str, event: Event, names: &mut Names) -> (Arc<str>, bool) {
        let known = self.by_uuid.pop_entry(uuid);
        let created = known.is_none();
        let (uuid, mut task) = known.unwrap_or_else(|| {
            let uuid: Arc<str> = uuid.into();
            (uuid.clone(), Task::new(uuid))
        });
        let (name, worker, parent) = (task.name.clone(), task.worker.clone(), task.parent_id.clone());
        self.text_size -= if created { 0 } else { task.text_size() };
        task.update(event, names);
        self.text_size += task.text_size();
        self.by_type.shift(&uuid, name.as_ref(), task.name.as_ref());
        self.by_worker.shift(&uuid, worker.as_ref(), task.worker.as_ref());
        self.by_parent.shift(&uuid, parent.as_ref(), task.parent_id.as_ref());
        self.by_uuid.push(uuid.clone(), task);
        while self.by_uuid.len() > self.limit || self.text_size > self.text_limit {
            let Some((_, oldest)) = self.by_uuid.pop_lru() else { break };
            self.forget(&oldest);
        }
        (uuid, created)
    }

    /// Forgets all tasks, or with `only_ready` those that have finished.
    pub(super) fn clear(&mut self, only_ready: bool) {
        let gone = self.by_uuid.iter().filter(|(_, task)| !only_ready || task.state.is_ready());
        for uuid in gone.map(|(uuid, _)| uuid.clone()).collect::<Vec<_>>() {
            if let Some(task) = self.by_uuid.pop(&uuid) {
                self.forget(&task);
            }
        }
    }

    /// The tasks under a key of one of the indexes, the latest first.
    pub(super) fn under(&self, index: &Index, key: &str) -> Vec<&Task> {
        in_order(index.of(key).filter_map(|uuid| self.by_uuid.peek(uuid)))
    }

    fn forget(&mut self, task: &Task) {
        self.text_size -= task.text_size();
        self.by_type.shift(&task.uuid, task.name.as_ref(), None);
        self.by_worker.shift(&task.uuid, task.worker.as_ref(), None);
        self.by_parent.shift(&task.uuid, task.parent_id.as_ref(), None);
    }
}

/// Sorts tasks by their last event, the latest first.
pub(super) fn in_order<'a>(tasks: impl Iterator<Item = &'a Task>) -> Vec<&'a Task> {
    let mut tasks: Vec<&Task> = tasks.collect();
    tasks.sort_unstable_by(|one, other| order(other, one));
    tasks
}

/// Compares by `latest`, the logical clock and the time of a task's last event, as `kombu.clocks.timetuple` does.
/// With equal clocks the node decides first, and with none (0) the time. The id breaks ties.
///
/// kombu's own comparison is not transitive when some events have no clock. This one is a total order.
fn order(one: &Task, other: &Task) -> Ordering {
    let clocks = one.latest.0.cmp(&other.latest.0);
    let times = one.latest.1.total_cmp(&other.latest.1);
    let nodes = one.origin().cmp(&other.origin());
    let tie_break = if one.latest.0 == 0 { times.then(nodes) } else { nodes.then(times) };
    clocks.then(tie_break).then_with(|| one.uuid.cmp(&other.uuid))
}
