//! Computes the prefetch limit: how many unsettled deliveries a worker may have. Everything that affects it
//! is in [`Inputs`].

use celeriac_broker::Prefetch;

use crate::worker::consumer::Consumer;

/// What the prefetch limit depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Inputs {
    /// The number of tasks that can run at once; with `--autoscale`, the maximum.
    pub concurrency: usize,
    /// `worker_prefetch_multiplier`; 0 is no limit.
    pub multiplier: u16,
    /// The count that a step has set. It replaces the multiplier and the boost.
    pub fixed: Option<u16>,
    /// `worker_disable_prefetch`, if the broker supports it.
    pub is_disabled: bool,
    /// Whether `ahead` replaces the multiplier.
    pub by_time: bool,
    /// Whether `ahead` replaces it only where it is more.
    pub only_grows: bool,
    /// Whether the broker applies the count to each of several queues.
    pub counts_by_queue: bool,
    /// Whether a queue that cannot be paused delivers tasks. Under an exact limit it would take all the room.
    pub is_crowded: bool,
    /// The number of tasks that can start soon.
    pub ahead: usize,
    /// Whether short tasks have the usual count too: they are large or have a rate limit, or cannot be returned freely.
    pub keeps_usual: bool,
    /// Whether running tasks may hold their deliveries.
    pub acks_late: bool,
    /// `worker_eta_task_limit`.
    pub eta_task_limit: usize,
    /// The count that the executor or a backlog asks for; 0 for none.
    pub boost: usize,
    /// The tasks that wait for their ETA, unless the broker exempts them from the limit.
    pub pending_eta: usize,
    /// The tasks that wait for their rate limit, or for their end on another worker.
    pub held_back: usize,
    /// The tasks of earlier connections that still run and keep their slots.
    pub orphaned: usize,
    /// The tasks from the store of limits, which have slots without a delivery.
    pub admitted: usize,
}

/// The prefetch limit, and how it came about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Plan {
    /// The most unsettled deliveries of tasks that can run; 0 is no limit.
    pub window: u16,
    pub is_boosted: bool,
    /// The limit for the broker.
    pub prefetch: Prefetch,
    pub counts: Counts,
}

/// What a limit counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Counts {
    /// Unsettled deliveries, in the way that is cheapest for the broker.
    Roughly,
    /// The unsettled deliveries of all queues together.
    Deliveries,
    /// These, and the tasks that run after their acknowledgement.
    Slots,
}

/// The prefetch count by Celery's rule; 0 is no limit.
pub(crate) fn usual_count(consumer: &Consumer) -> u16 {
    Inputs::usual(consumer).plan().window
}

impl Plan {
    /// The limit as a number; none if there is no limit.
    pub(super) fn limit(&self) -> Option<u16> {
        match self.prefetch {
            Prefetch::Nothing => Some(0),
            Prefetch::Session(limit) | Prefetch::Queue(limit) => Some(limit),
            Prefetch::Unlimited => None,
        }
    }
}

impl Inputs {
    /// The inputs of Celery's rule.
    pub(super) fn usual(consumer: &Consumer) -> Self {
        Inputs {
            concurrency: consumer.pool.max_concurrency(),
            multiplier: consumer.settings.prefetch_multiplier,
            fixed: consumer.queues.fixed_prefetch(),
            eta_task_limit: consumer.settings.eta_task_limit,
            ..Inputs::default()
        }
    }

    pub(super) fn plan(&self) -> Plan {
        let slots = self.concurrency.max(1);
        let usual = self.fixed.map_or(slots.saturating_mul(self.multiplier.into()), usize::from);
        let is_open = usual > 0 && !self.is_disabled && self.fixed.is_none();
        let has_grown = self.only_grows && !self.keeps_usual && self.ahead > usual;
        let boost = self.boost.max(if has_grown { self.ahead } else { 0 });
        let (is_boosted, by_time) = (is_open && boost > 0, is_open && self.by_time);
        let are_long = usual > 0 && self.ahead == 0 && !is_boosted;
        let counts = match are_long {
            _ if self.is_disabled => Counts::Slots,
            true if by_time => Counts::Slots,
            true if self.counts_by_queue => Counts::Deliveries,
            _ => Counts::Roughly,
        };
        let (window, beside, orphaned) = if counts == Counts::Slots {
            // Tasks that are held back take no slots from others, up to the usual number of prefetched tasks.
            let most = if usual == 0 { usize::MAX } else { usual.saturating_sub(slots) };
            (
                slots,
                self.held_back.min(most),
                if self.is_crowded { 0 } else { self.orphaned + self.admitted.min(slots) },
            )
        } else {
            let timed = self.ahead + if self.acks_late { slots } else { 0 };
            let count = if by_time && !self.keeps_usual { timed } else { usual };
            // The limit never leaves a slot of the pool empty.
            (count.max(if is_boosted { boost } else { 0 }).min(self.eta_task_limit.max(slots)), 0, 0)
        };
        let count = clamp(window.saturating_add(beside).saturating_add(self.pending_eta));
        let prefetch = match usize::from(count).saturating_sub(orphaned) {
            _ if window == 0 => Prefetch::Unlimited,
            0 => Prefetch::Nothing,
            free => Prefetch::Session(clamp(free)),
        };
        let counts = if self.is_crowded { Counts::Roughly } else { counts };
        Plan { window: clamp(window), is_boosted, prefetch, counts }
    }
}

/// AMQP's largest limit is 65,535. Celery uses no limit above it; this keeps the largest.
fn clamp(count: usize) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WORKER: Inputs = Inputs {
        concurrency: 2,
        multiplier: 4,
        fixed: None,
        is_disabled: false,
        by_time: false,
        only_grows: false,
        counts_by_queue: false,
        is_crowded: false,
        ahead: 0,
        keeps_usual: false,
        acks_late: false,
        eta_task_limit: 50_000,
        boost: 0,
        pending_eta: 0,
        held_back: 0,
        orphaned: 0,
        admitted: 0,
    };

    fn prefetch(inputs: Inputs) -> Prefetch {
        inputs.plan().prefetch
    }

    #[test]
    fn every_input_has_an_effect() {
        use Prefetch::{Nothing, Session, Unlimited};
        let disabled = Inputs { is_disabled: true, ..WORKER };
        for (inputs, expected) in [
            (WORKER, Session(8)),
            (Inputs { fixed: Some(3), boost: 32, ..WORKER }, Session(3)),
            (Inputs { multiplier: 0, ..WORKER }, Unlimited),
            (Inputs { concurrency: 50_000, ..WORKER }, Session(50_000)),
            (Inputs { concurrency: 50_000, eta_task_limit: 100_000, ..WORKER }, Session(u16::MAX)),
            (Inputs { pending_eta: 60, ..WORKER }, Session(68)),
            (Inputs { held_back: 3, ..WORKER }, Session(8)),
            (Inputs { boost: 32, ..WORKER }, Session(32)),
            (Inputs { boost: 32, multiplier: 0, ..WORKER }, Unlimited),
            (Inputs { eta_task_limit: 5, ..WORKER }, Session(5)),
            (Inputs { eta_task_limit: 5, boost: 32, ..WORKER }, Session(5)),
            (Inputs { eta_task_limit: 0, ..WORKER }, Session(2)),
            (disabled, Session(2)),
            (Inputs { boost: 32, ..disabled }, Session(2)),
            (Inputs { held_back: 3, pending_eta: 4, ..disabled }, Session(9)),
            (Inputs { held_back: 30, ..disabled }, Session(8)),
            (Inputs { held_back: 30, multiplier: 0, ..disabled }, Session(32)),
            (Inputs { orphaned: 1, ..disabled }, Session(1)),
            (Inputs { orphaned: 2, ..disabled }, Nothing),
            (Inputs { admitted: 2, held_back: 1, ..disabled }, Session(1)),
        ] {
            assert_eq!(prefetch(inputs), expected, "{inputs:?}");
        }
    }

    #[test]
    fn long_tasks_fill_only_the_slots_and_short_ones_what_can_start_soon() {
        let timed = Inputs { by_time: true, ..WORKER };
        for (inputs, window, counts) in [
            (timed, 2, Counts::Slots),
            (Inputs { keeps_usual: true, ..timed }, 2, Counts::Slots),
            (Inputs { ahead: 32, ..timed }, 32, Counts::Roughly),
            (Inputs { ahead: 32, acks_late: true, ..timed }, 34, Counts::Roughly),
            (Inputs { ahead: 32, keeps_usual: true, ..timed }, 8, Counts::Roughly),
            (Inputs { is_crowded: true, ..timed }, 2, Counts::Roughly),
            (Inputs { boost: 250, ..timed }, 250, Counts::Roughly),
            (Inputs { fixed: Some(3), ..timed }, 3, Counts::Roughly),
            (Inputs { ahead: 32, is_disabled: true, ..timed }, 2, Counts::Slots),
            (Inputs { only_grows: true, ahead: 2, ..WORKER }, 8, Counts::Roughly),
            (Inputs { only_grows: true, ahead: 32, ..WORKER }, 32, Counts::Roughly),
            (Inputs { only_grows: true, ahead: 32, keeps_usual: true, ..WORKER }, 8, Counts::Roughly),
            (Inputs { counts_by_queue: true, ..WORKER }, 8, Counts::Deliveries),
            (Inputs { counts_by_queue: true, ahead: 32, ..WORKER }, 8, Counts::Roughly),
        ] {
            let plan = inputs.plan();
            assert_eq!((plan.window, plan.counts), (window, counts), "{inputs:?}");
        }
    }

    /// For all inputs, there is a slot for tasks that are ready, waiting tasks do not take it, and
    /// `eta_task_limit` holds.
    #[test]
    fn waiting_tasks_never_block_others() {
        let mut seed: u64 = 9;
        let mut random = |below: usize| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (seed >> 33) as usize % below
        };
        for _ in 0..10_000 {
            let inputs = Inputs {
                concurrency: random(300),
                multiplier: random(9) as u16,
                fixed: None,
                is_disabled: random(4) == 0,
                eta_task_limit: random(3) * random(400),
                boost: random(2) * random(5_000),
                pending_eta: random(2) * random(20_000),
                held_back: random(2) * random(100),
                ..WORKER
            };
            let plan = inputs.plan();
            let slots = inputs.concurrency.max(1);
            let count = match plan.prefetch {
                Prefetch::Session(count) => usize::from(count),
                Prefetch::Unlimited => {
                    assert!(inputs.multiplier == 0 && !inputs.is_disabled, "{inputs:?}");
                    continue;
                }
                other => panic!("{inputs:?}: {other:?}"),
            };
            assert!(count >= slots + inputs.pending_eta, "{inputs:?}: {plan:?}");
            assert!(usize::from(plan.window) <= inputs.eta_task_limit.max(slots), "{inputs:?}: {plan:?}");
            let without = Inputs { pending_eta: 0, ..inputs }.plan();
            assert_eq!(without.window, plan.window);
        }
    }
}
