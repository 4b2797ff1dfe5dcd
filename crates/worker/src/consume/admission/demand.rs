//! What a worker wants from the limit store, and when. A *source* is a queue with the name of a task.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use celeriac_limits::{Offer, Source, Want};
use tokio::time::Instant;

use super::turns::Turns;
use crate::dispatch::Machine;
use crate::limits::rule;
use crate::request::Request;
use crate::shared::Consumer;
use crate::shared::limiter::View;

/// The longest wait that is planned, in seconds. Later answers of the store tell the rest.
const HORIZON: f64 = 3_600.0;
/// A source rests if its `rate_limit` allows no start within this time.
const SOON: Duration = Duration::from_secs(1);

/// What the worker asks for in its next exchange with the store. A busy worker *yields* a source (`turns.rs`): it
/// takes none of its tasks, so that others with the same limit key can pass them.
#[derive(Default)]
pub(super) struct Demand {
    /// For each source with waiting tasks: its limits on this worker, and how many of its tasks the worker would take.
    pub wants: Vec<Want>,
    /// The sources that the worker does not start soon, because of their `rate_limit` or for lack of a slot. The store
    /// lets other tasks pass theirs.
    pub rests: Vec<Source>,
    /// The earliest time at which a wanted task may start.
    pub due: Option<Instant>,
    /// Whether the store's limits for some source differ from this worker's.
    pub disagrees: bool,
}

impl Demand {
    /// Computes the demand from the coming `offers`, and from the store's last answer: it came `at` that time, with a
    /// *backlog* (the count of waiting tasks) for each source. Sources whose task is not registered here are left to
    /// other workers, and added to `unknown`.
    pub(super) fn of(
        consumer: &Consumer,
        machine: &Machine<Box<Request>>,
        turns: &Turns,
        &View { at, ref backlogs, .. }: &View,
        offers: &[Offer],
        unknown: &mut BTreeSet<Source>,
    ) -> Self {
        let mut sources: BTreeMap<_, _> = offers.iter().map(|offer| (&offer.source, None)).collect();
        sources.extend(backlogs.iter().filter(|one| one.waiting > 0).map(|one| (&one.source, Some(one))));
        let mut demand = Demand::default();
        for (source, backlog) in sources {
            let Some(task) = consumer.tasks.get(&source.task) else {
                if unknown.insert(source.clone()) {
                    let Source { queue, task, .. } = source;
                    tracing::warn!(
                        "Calls of {task:?} from {queue} wait in the limit store, but it is not registered here"
                    );
                }
                continue;
            };
            let is_consumed = consumer.queues.lock().iter().any(|queue| queue.name() == source.queue);
            // How many starts the task's `rate_limit` allows now, and if none, when it allows the next.
            let (count, next_start) = machine.allowance(&task.name, task.rate());
            if turns.yields(source) || next_start > Some(at + SOON) {
                demand.rests.push(source.clone());
            }
            let want = Want {
                source: source.clone(),
                rule: rule(&task),
                count: if is_consumed && !turns.yields(source) { count } else { 0 },
            };
            demand.disagrees |= backlog.is_some_and(|backlog| backlog.rule != want.rule);
            if is_consumed
                && let Some(wait) = backlog.and_then(|backlog| backlog.due_in)
                && let Ok(wait) = Duration::try_from_secs_f64(wait.min(HORIZON))
            {
                let due = next_start.map_or(at + wait, |start| start.max(at + wait));
                demand.due = Some(demand.due.map_or(due, |earlier| earlier.min(due)));
            }
            demand.wants.push(want);
        }
        demand
    }
}
