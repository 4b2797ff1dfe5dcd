//! Keeps the prefetch limit of a connection up to date: it gathers the [`Inputs`], and gives their plan to the session.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Prefetch, Session, StandardFeature};
use tokio::time::Instant;

use super::orphans::OrphanedTasks;
use super::pace::{Pace, Work};
use super::prefetch::{Counts, Inputs, Plan};
use super::sessions::Sessions;
use super::subscribe::{can_be_boosted, can_be_paused};
use crate::acks::{Limit, Places};
use crate::broker::topology::TaskQueue;
use crate::request::RequestInfo;
use crate::worker::consumer::{Consumer, Prefetching};

/// With a larger body or a rate limit, a task keeps the count at the usual one.
const MAX_LIGHT_BODY: usize = 64 << 10;
/// For how long a task has such an effect.
const EFFECT: Duration = Duration::from_secs(10);
/// What a fetch from the queue of a cloud is taken to cost. No request measures it, because each one is billed.
const CLOUD_ROUND_TRIP: Duration = Duration::from_millis(50);

/// The deliveries whose tasks wait for something else than a slot.
#[derive(Clone, Copy, Default)]
pub(super) struct Waiting {
    pub scheduled: usize,
    /// Whether the broker exempts the scheduled ones from the limit.
    pub are_exempt: bool,
    pub rate_limited: usize,
    /// Those that run on another worker.
    pub elsewhere: usize,
    pub limited: Limited,
}

/// The tasks that go through the store of limits.
#[derive(Clone, Copy, Default)]
pub(super) struct Limited {
    /// The deliveries that wait because it is unavailable. They count like scheduled ones.
    pub unstored: usize,
    /// The tasks that the worker has taken from it.
    pub permits: usize,
    /// How many of the last deliveries have gone there. The next ones probably need no slot either.
    pub streak: usize,
}

impl Waiting {
    /// The deliveries that take nothing from the limit.
    pub(super) fn beside(&self) -> usize {
        self.scheduled + self.limited.unstored
    }
}

/// The prefetch limit of a connection.
pub(super) struct Window {
    consumer: Arc<Consumer>,
    pub orphans: Arc<OrphanedTasks>,
    pace: Pace,
    pub plan: Plan,
    /// Whether the session can keep an exact limit, and whether it otherwise applies one to each queue.
    can_be_exact: bool,
    counts_by_queue: bool,
    queues: Queues,
    /// Whether a queue has turned out to count its deliveries. One without a type is a quorum queue by the default of its
    /// virtual host.
    pub counts_deliveries: bool,
    /// Since when each look during this stall has found another consumer.
    pub others_since: Option<Instant>,
    acks_late: bool,
    heavy_until: Option<Instant>,
    crowded_until: Option<Instant>,
    /// Whether the last plan has counted tasks that may end without waking the loop.
    pub is_busy: bool,
}

/// What the consumed queues allow.
#[derive(Default)]
struct Queues {
    count: usize,
    can_be_boosted: bool,
    /// Whether one would go to another worker with each change of the limit.
    has_single_consumer: bool,
    pausable: Arc<[String]>,
}

impl Window {
    pub(super) fn new(consumer: &Arc<Consumer>, orphans: Arc<OrphanedTasks>, session: &dyn Session) -> Self {
        let mut window = Window {
            consumer: consumer.clone(),
            orphans,
            pace: Pace::new(Duration::ZERO, consumer.requests.ended.count(), Instant::now()),
            plan: Inputs::usual(consumer).plan(),
            can_be_exact: consumer.broker.transport.capabilities().kept_places || session.can_be_exact(),
            counts_by_queue: session.counts_by_queue(),
            queues: Queues::default(),
            counts_deliveries: false,
            others_since: None,
            acks_late: false,
            heavy_until: None,
            crowded_until: None,
            is_busy: false,
        };
        window.read_queues();
        if !window.may_be_paced() {
            window.set_round_trip(CLOUD_ROUND_TRIP);
        }
        window
    }

    pub(super) fn set_round_trip(&mut self, round_trip: Duration) {
        self.pace = Pace::new(round_trip, self.consumer.requests.ended.count(), Instant::now());
    }

    /// Call it when the queues have changed.
    pub(super) fn read_queues(&mut self) {
        let queues = self.consumer.queues.lock();
        let name = |queue: &TaskQueue| queue.name().to_owned();
        self.queues = Queues {
            count: queues.len(),
            can_be_boosted: queues.iter().all(can_be_boosted),
            has_single_consumer: queues.iter().any(|queue| queue.queue.has_single_active_consumer()),
            pausable: queues.iter().filter(|queue| can_be_paused(queue)).map(name).collect(),
        };
    }

    pub(super) fn is_disabled(&self) -> bool {
        self.consumer.settings.disable_prefetch && self.can_be_exact
    }

    /// Whether long tasks may lower the limit. The queues of clouds neither keep their order nor answer fast, so there only
    /// short tasks raise it.
    pub(super) fn may_be_paced(&self) -> bool {
        self.can_be_exact && self.consumer.broker.transport.supports(StandardFeature::Order)
    }

    fn needs_pace(&self) -> bool {
        self.may_be_paced() || self.consumer.pool.prefetches_by_time
    }

    /// Whether the limit may have to count running tasks.
    pub(super) fn counts_running(&self) -> bool {
        self.is_disabled() || self.may_be_paced() && self.consumer.pool.prefetches_by_time
    }

    /// A task has arrived that can run.
    pub(super) fn note(&mut self, info: &RequestInfo) {
        self.acks_late |= info.policy.acks_late;
        let has_rate = !self.consumer.settings.disable_rate_limits && info.task.rate().is_some();
        if has_rate || info.body.data.len() > MAX_LIGHT_BODY {
            self.heavy_until = Some(Instant::now() + EFFECT);
        }
        let Queues { pausable, count, .. } = &self.queues;
        let are_mixed = self.counts_by_queue && (1..*count).contains(&pausable.len());
        if are_mixed && pausable.iter().all(|name| **name != *info.origin.queue) {
            self.crowded_until = Some(Instant::now() + EFFECT);
        }
    }

    /// When [`update`](Self::update) has to be called at the latest. An idle worker has no timer.
    pub(super) fn next_update(&self) -> Option<Instant> {
        (self.needs_pace() && (self.is_busy || self.pace.ahead() > 0)).then(|| self.pace.period_end())
    }

    /// Plans again. Returns the limit for the last session, and whether tasks wait that will not start soon.
    pub(super) fn update(
        &mut self,
        sessions: &Sessions,
        waiting: Waiting,
        boost: usize,
        is_counted: bool,
    ) -> (Limit, bool) {
        let (now, ended) = (Instant::now(), &self.consumer.requests.ended);
        self.is_busy = sessions.held() + sessions.running() + waiting.limited.permits > waiting.beside();
        let inputs = self.inputs(waiting, boost, is_counted, now);
        let exempt = if waiting.are_exempt { waiting.beside() } else { 0 };
        let work = Work { slots: inputs.concurrency.max(1), ended: ended.count(), mean: ended.mean() };
        let is_stalled = self.needs_pace() && now >= self.pace.period_end() && {
            let slow = Inputs { ahead: 0, boost: 0, ..inputs }.plan();
            let taken = match slow.counts {
                Counts::Roughly => 0,
                Counts::Deliveries => sessions.held(),
                Counts::Slots => sessions.held() + sessions.running(),
            };
            let places = exempt + usize::from(slow.limit().unwrap_or(u16::MAX));
            let is_stalled = self.pace.end_period(work, taken.saturating_sub(places), now);
            self.others_since.take_if(|_| !is_stalled);
            is_stalled
        };
        self.pace.update(work);
        let inputs = Inputs { ahead: self.pace.ahead(), ..inputs };
        if std::mem::replace(&mut self.plan, inputs.plan()) != self.plan {
            tracing::debug!(
                "prefetch count: {:?}, counted {:?}, after {work:?}",
                self.plan.prefetch,
                self.plan.counts
            );
        }
        self.consumer.queues.set_prefetching(Prefetching {
            limit: Inputs { pending_eta: 0, ..inputs }.plan().limit(),
            window: self.plan.window,
            scheduled: waiting.scheduled,
            rate_limited: waiting.rate_limited,
            orphaned: inputs.orphaned,
        });
        (self.limit(sessions, exempt), is_stalled)
    }

    /// The limit as the last of these sessions needs it.
    pub(super) fn limit(&self, sessions: &Sessions, exempt: usize) -> Limit {
        let Plan { window, prefetch, counts, .. } = self.plan;
        if counts == Counts::Roughly {
            return Limit::Count(prefetch, window);
        }
        let includes_running = counts == Counts::Slots;
        let count = prefetch
            .room(0, 0)
            .saturating_add(exempt)
            .saturating_sub(sessions.taken_by_earlier(includes_running));
        let pausable = self.queues.pausable.clone();
        Limit::Exact(Places { count, exempt, includes_running, pausable, for_others: window })
    }

    /// The limit with which a session opens. An exact one follows before it subscribes.
    pub(super) fn opening(&self) -> Prefetch {
        if self.plan.counts == Counts::Roughly {
            self.plan.prefetch
        } else {
            Prefetch::Session(self.plan.window)
        }
    }

    /// Whether tasks have lately been short enough to hold some ahead.
    pub(super) fn is_flowing(&self) -> bool {
        self.pace.ahead() > 0
    }

    /// Whether queues may be without a consumer now.
    pub(super) fn may_pause(&self) -> bool {
        self.counts_by_queue && self.plan.counts != Counts::Roughly
    }

    fn inputs(&self, waiting: Waiting, boost: usize, is_counted: bool, now: Instant) -> Inputs {
        let can_boost =
            self.queues.can_be_boosted && !self.counts_deliveries && !is_counted && waiting.rate_limited == 0;
        let is_paced = self.may_be_paced() && !self.queues.has_single_consumer;
        Inputs {
            is_disabled: self.is_disabled(),
            by_time: is_paced && self.consumer.pool.prefetches_by_time,
            only_grows: !self.may_be_paced() && self.consumer.pool.prefetches_by_time,
            counts_by_queue: is_paced && self.counts_by_queue && self.queues.count > 1,
            keeps_usual: !can_boost || self.heavy_until.is_some_and(|until| now < until),
            acks_late: self.acks_late,
            is_crowded: self.crowded_until.is_some_and(|until| now < until),
            boost: if can_boost { boost } else { 0 },
            pending_eta: if waiting.are_exempt { 0 } else { waiting.beside() },
            held_back: waiting.rate_limited + waiting.elsewhere + waiting.limited.streak,
            admitted: waiting.limited.permits,
            orphaned: self.orphaned(),
            ..Inputs::usual(&self.consumer)
        }
    }

    /// A late-acknowledged task leaves its slot open for its own message, unless prefetching is disabled. Celery's workers
    /// would run that again. Once the message is here, the task counts by the new delivery.
    fn orphaned(&self) -> usize {
        match self.orphans.count() {
            (running, late @ 1..) if self.is_disabled() => {
                (running + late).saturating_sub(self.consumer.requests.redelivered())
            }
            (running, _) => running,
        }
    }
}
