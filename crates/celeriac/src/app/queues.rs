//! The queues that the tasks of a program name.

use std::collections::{BTreeMap, BTreeSet};

use celeriac_worker::{Call, Registry, Router};

use crate::schedule::{Periodic, queue};

/// The registered tasks that reach each queue, by their options, a route or a schedule.
pub(super) fn tasks_by_queue(
    registry: &Registry,
    router: &Router,
    periodic: &[Periodic],
    default_queue: &str,
) -> BTreeMap<String, BTreeSet<String>> {
    let routed = registry.names().into_iter().map(|task| {
        let mut call = Call { task: task.to_owned(), ..Call::default() };
        router.apply(task, &mut call.options);
        call
    });
    let periodic = periodic.iter().map(|periodic| periodic.call.clone());
    let mut tasks = BTreeMap::<String, BTreeSet<String>>::new();
    for call in routed.chain(periodic).filter(|call| registry.task(&call.task).is_some()) {
        if let Some(queue) = queue(&call, default_queue) {
            tasks.entry(queue.to_owned()).or_default().insert(call.task.clone());
        }
    }
    tasks
}
