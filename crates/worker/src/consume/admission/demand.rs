//! What a worker wants from the limit store, and when.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use celeriac_limits::{Backlog, Offer, Source, Want};
use tokio::time::Instant;

use super::turns::Turns;
use crate::dispatch::Machine;
use crate::limits::rule;
use crate::request::Request;
use crate::shared::Consumer;

/// Later times are learned from later answers.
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
    /// `backlogs` are from the time `at`. Sources whose task the worker lacks are left to others, and added to `unknown`.
    pub(super) fn of(
        (consumer, machine, turns): (&Consumer, &Machine<Box<Request>>, &Turns),
        (backlogs, at): (&[Backlog], Instant),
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
            demand.rests.extend((turns.yields(source) || allowed > Some(at + SOON)).then(|| source.clone()));
            let want = Want {
                source: source.clone(),
                rule: rule(&task),
                count: if is_consumed && !turns.yields(source) { count } else { 0 },
            };
            demand.disagrees |= backlog.is_some_and(|backlog| backlog.rule != want.rule);
            let wait = backlog.and_then(|backlog| backlog.due_in).filter(|_| is_consumed);
            let due = wait
                .and_then(|wait| Duration::try_from_secs_f64(wait.min(HORIZON)).ok())
                .map(|wait| at + wait);
            demand.due = demand
                .due
                .into_iter()
                .chain(due.map(|due| allowed.map_or(due, |allowed| due.max(allowed))))
                .min();
            demand.wants.push(want);
        }
        demand
    }
}
