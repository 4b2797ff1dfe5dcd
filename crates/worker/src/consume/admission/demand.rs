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

/// The longest wait that is planned, in seconds. Later answers tell the rest.
const HORIZON: f64 = 3_600.0;
const SOON: Duration = Duration::from_secs(1);

/// The sources that have tasks for this worker.
#[derive(Default)]
pub(super) struct Demand {
    pub wants: Vec<Want>,
    /// Those that it does not start soon, for their `rate_limit` or for lack of a slot.
    pub rests: Vec<Source>,
    /// When the first of their tasks may start.
    pub due: Option<Instant>,
    /// Whether the store has other limits for one than this worker.
    pub disagrees: bool,
}

impl Demand {
    /// Sources whose task the worker lacks are left to others, and added to `unknown`.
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
            let (count, allowed) = machine.allowance(&task.name, task.rate());
            if turns.yields(source) || allowed > Some(at + SOON) {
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
                let due = allowed.map_or(at + wait, |allowed| allowed.max(at + wait));
                demand.due = Some(demand.due.map_or(due, |earlier| earlier.min(due)));
            }
            demand.wants.push(want);
        }
        demand
    }
}
