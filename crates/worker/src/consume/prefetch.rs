//! Computes the prefetch limit: how many unsettled deliveries a worker may have. Everything that affects it
//! is in [`Inputs`].

use celeriac_broker::{Capabilities, Prefetch};

use crate::settings::Settings;

/// What the prefetch limit depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Inputs {
    /// The number of tasks that can run at once; with `--autoscale`, the maximum.
    pub concurrency: usize,
    /// `worker_prefetch_multiplier`; 0 is no limit.
    pub multiplier: u16,
    /// The count that a step has set. It replaces the multiplier and the boost.
    pub fixed: Option<u16>,
    /// `worker_disable_prefetch`, if the broker supports it: a message is only fetched when its task can run
    /// at once.
    pub is_disabled: bool,
    /// `worker_eta_task_limit`.
    pub eta_task_limit: usize,
    /// The number of short tasks that the executor wants prefetched; 0 for the usual limit.
    pub boost: usize,
    /// The tasks that wait for their ETA, unless the broker exempts them from the limit.
    pub pending_eta: usize,
    /// The tasks that wait for their rate limit.
    pub rate_limited: usize,
    /// The tasks of earlier connections that still run and keep their slots.
    pub orphaned: usize,
}

/// The prefetch limit, and how it came about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The most unsettled deliveries, without those that wait for their ETA; 0 is no limit.
    pub window: u16,
    /// Whether the limit is raised for short tasks.
    pub is_boosted: bool,
    /// The limit for the broker.
    pub prefetch: Prefetch,
}

/// Whether a message is fetched only when its task can run at once.
pub(super) fn is_disabled(settings: &Settings, capabilities: Capabilities) -> bool {
    settings.disable_prefetch && capabilities.kept_places
}

/// The limit as `inspect stats` shows it, without tasks that wait; 0 is no limit. `boosted_window` is the
/// window while the limit is raised for short tasks, else 0.
pub(crate) fn reported_limit(inputs: Inputs, boosted_window: u16) -> u16 {
    Inputs { is_disabled: false, ..inputs }.plan().window.max(boosted_window)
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
    /// The inputs that do not depend on the held deliveries.
    pub(crate) fn new(settings: &Settings, capabilities: Capabilities, concurrency: usize) -> Self {
        Inputs {
            concurrency,
            multiplier: settings.prefetch_multiplier,
            is_disabled: is_disabled(settings, capabilities),
            eta_task_limit: settings.eta_task_limit,
            ..Inputs::default()
        }
    }

    pub(super) fn plan(&self) -> Plan {
        let slots = self.concurrency.max(1);
        let prefetched = self.fixed.map_or(slots.saturating_mul(self.multiplier.into()), usize::from);
        let is_boosted = self.boost > 0 && prefetched > 0 && !self.is_disabled && self.fixed.is_none();
        let (window, beside) = if self.is_disabled {
            // Tasks that wait for their rate limit take no slots from others, up to the usual number of
            // prefetched tasks.
            let most = if prefetched == 0 { usize::MAX } else { prefetched.saturating_sub(slots) };
            (slots, self.rate_limited.min(most))
        } else {
            // The limit never leaves a slot of the pool empty.
            let most = self.eta_task_limit.max(slots);
            (prefetched.max(if is_boosted { self.boost } else { 0 }).min(most), 0)
        };
        let count = clamp(window.saturating_add(beside).saturating_add(self.pending_eta));
        let prefetch = match usize::from(count).saturating_sub(self.orphaned) {
            _ if window == 0 => Prefetch::Unlimited,
            0 => Prefetch::Nothing,
            free => Prefetch::Session(clamp(free)),
        };
        Plan { window: clamp(window), is_boosted, prefetch }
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
        eta_task_limit: 50_000,
        boost: 0,
        pending_eta: 0,
        rate_limited: 0,
        orphaned: 0,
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
            (Inputs { rate_limited: 3, ..WORKER }, Session(8)),
            (Inputs { boost: 32, ..WORKER }, Session(32)),
            (Inputs { boost: 32, multiplier: 0, ..WORKER }, Unlimited),
            (Inputs { eta_task_limit: 5, ..WORKER }, Session(5)),
            (Inputs { eta_task_limit: 5, boost: 32, ..WORKER }, Session(5)),
            (Inputs { eta_task_limit: 0, ..WORKER }, Session(2)),
            (disabled, Session(2)),
            (Inputs { boost: 32, ..disabled }, Session(2)),
            (Inputs { rate_limited: 3, pending_eta: 4, ..disabled }, Session(9)),
            (Inputs { rate_limited: 30, ..disabled }, Session(8)),
            (Inputs { rate_limited: 30, multiplier: 0, ..disabled }, Session(32)),
            (Inputs { orphaned: 1, ..disabled }, Session(1)),
            (Inputs { orphaned: 2, ..disabled }, Nothing),
        ] {
            assert_eq!(prefetch(inputs), expected, "{inputs:?}");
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
                rate_limited: random(2) * random(100),
                orphaned: 0,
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
