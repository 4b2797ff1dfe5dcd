//! Decides how many tasks the worker holds, and sets the broker's limits to match. Each of these numbers builds on the last:
//!
//! | number | is |
//! |---|---|
//! | `fixed_count` | Celery's prefetch count |
//! | `depth` | how many tasks the executor may have. Adaptive delivery derives it from their durations. |
//! | `window` | the prefetch count in effect: the depth, or more during a backlog of tasks that need no slot |
//! | `limit` | the window. Without one, it is what fills the free slots. |
//! | `session_limit` | what the broker is told, unless each consumer gets a limit of its own from `credit.rs` |
//!
//! An *orphan* is a task of an earlier connection that still runs. An *exempt* task, such as a countdown, does not
//! count against the limit. A *backlog* is a long run of deliveries that need no slot now, such as countdowns.
//! `session`, `orphans` and `stored` count tasks by [`State`]: this connection's, earlier ones', and the limit store's.
//! `pace` estimates how many tasks can start soon. `../interface.rs` explains each field of `rules` and `facts`.
//! `link` is the state of the connection. A consumer's *credit* is how many deliveries the broker may still send to it.

use std::time::Duration;

use celeriac_broker::{Prefetch, SharedPrefetch};

use super::{Machine, TICK};
use crate::dispatch::credit::{Need, Queue, UNLIMITED};
use crate::dispatch::{Action, Broker, Facts, Prefetching, QueueId, QueueRules, State, Task};

/// The prefetch count during a backlog of tasks that do not run now.
const BACKLOG_COUNT: usize = 250;
/// Tasks below this mean duration are brief. For longer ones, a new consumer for each task costs next to nothing.
const BRIEF: Duration = Duration::from_secs(1);
/// For so long after a reconnect, a running late task leaves room for its own message. Celery's workers would run that again.
const REDELIVERY: Duration = Duration::from_secs(5);

/// How many unsettled deliveries the executor may have: `kept` in any case, and `most` while tasks are short.
pub(super) struct Depth {
    pub kept: usize,
    pub most: usize,
}

impl<T: Task> Machine<T> {
    /// The limit with which a session subscribes to these queues.
    pub(crate) fn opening(&mut self, queues: &[QueueRules]) -> Prefetch {
        let (need, mut queue) = (self.need(), Queue::default());
        queue.acks_late = self.rules.acks_late || self.awaited() > 0;
        self.link.limit = None;
        self.link.opening = match need.count {
            // If the limit turns out not to be shared, the consumer keeps it for good, so it gets no extra room for
            // countdowns.
            _ if self.link.channel.sharing == SharedPrefetch::Perhaps => self.limit(),
            _ if self.has_session_limit() => self.session_limit(),
            // A consumer that cannot be replaced keeps its first limit, so it starts with Celery's count.
            _ if queues.iter().any(QueueRules::keeps_consumer) => self.fixed_count().unwrap_or(need.slots),
            Some(UNLIMITED) => UNLIMITED,
            Some(count) => (count / queues.len().max(1)).max(1),
            None if queues.len() == 1 => queue.fitting(&need), // the limit that fills the free slots
            None => 1,
        };
        prefetch(self.link.opening)
    }

    pub(crate) fn prefetching(&self) -> Prefetching {
        Prefetching {
            limit: Some(self.limit()).filter(|limit| *limit != UNLIMITED).map(clamp),
            window: clamp(self.window().unwrap_or(self.facts.slots)),
            scheduled: self.session[State::Scheduled],
            rate_limited: self.session[State::Throttled]
                + self.session[State::Backlogged]
                + self.stored[State::Throttled],
            orphaned: self.orphans.with_executor(),
        }
    }

    /// Celery's prefetch count, or `None` with `worker_disable_prefetch`.
    fn fixed_count(&self) -> Option<usize> {
        let count = match self.facts.celery_count {
            0 => UNLIMITED,
            celery_count => self.reduced(celery_count),
        };
        (!self.rules.is_disabled).then_some(count)
    }

    /// Celery holds fewer tasks while those of a lost connection keep their slots (`celery/worker/consumer/consumer.py`).
    fn reduced(&self, celery_count: usize) -> usize {
        let is_shared = self.link.channel.sharing != SharedPrefetch::No;
        if !self.rules.is_standard() || (self.rules.reduces_only_shared && !is_shared) {
            return celery_count;
        }
        // Each orphan lowers the count by one step, and each task that is settled since raises it by one.
        let step = self.rules.reduction;
        let lowest = celery_count.saturating_sub(step * self.orphans.with_executor()).max(step);
        let left = lowest.saturating_add(step.saturating_mul(self.link.settled));
        celery_count.min(left + self.held_again())
    }

    /// How many orphans have got their message again. That second delivery is held, and needs room in the count.
    fn held_again(&self) -> usize {
        self.orphans.with_executor().min(self.session[State::Settling])
    }

    /// Whether the count may differ from Celery's: that is limited, no bootstep has set it, and consumers may change.
    fn is_flexible(&self) -> bool {
        self.rules.is_adaptive
            && self.facts.celery_count > 0
            && !self.facts.is_from_step
            && !self.queues.values().any(|queue| queue.rules.keeps_consumer())
    }

    /// Whether the worker keeps no task that will not start soon.
    pub(super) fn is_paced(&self) -> bool {
        !self.rules.is_standard() && (self.rules.is_disabled || (self.rules.shrinks && self.is_flexible()))
    }

    /// The cap on the adaptive count. It is Celery's count if a queue counts returns, or tasks wait for a rate limit.
    fn ceiling(&self) -> usize {
        let counts =
            self.facts.counts_deliveries || self.queues.values().any(|queue| queue.rules.counts_deliveries);
        if counts || self.session[State::Throttled] > 0 { self.facts.celery_count } else { UNLIMITED }
    }

    pub(super) fn depth(&self) -> Depth {
        let Facts { celery_count, slots, boost, .. } = self.facts;
        let fixed = self.fixed_count().unwrap_or(0);
        if self.rules.is_disabled || !self.is_flexible() {
            return Depth { kept: fixed, most: fixed };
        }
        // `boost` is the count that the executor asks for. Short tasks raise the count with `grows`, and long ones
        // lower it with `shrinks`.
        let kept = boost.min(self.ceiling()).max(if self.rules.shrinks { 0 } else { celery_count });
        let timed = match self.pace.timed(celery_count).min(self.ceiling()) {
            ahead if ahead == 0 || !self.rules.grows => 0,
            // Late tasks stay unsettled while they run, so the slots count too.
            ahead if self.rules.shrinks && self.queues.values().any(|queue| queue.acks_late) => ahead + slots,
            ahead => ahead,
        };
        Depth { kept, most: kept.max(timed) }
    }

    pub(super) fn window(&self) -> Option<usize> {
        let has_backlog = self.pace.has_backlog() && !self.rules.is_disabled && self.is_flexible();
        match self.depth().most.max(if has_backlog { BACKLOG_COUNT.min(self.ceiling()) } else { 0 }) {
            0 => None,
            UNLIMITED => Some(UNLIMITED),
            count => Some(clamp(count.min(self.rules.eta_task_limit.max(self.facts.slots))).into()),
        }
    }

    /// How many late orphans still expect the second delivery of their message.
    pub(super) fn awaited(&self) -> usize {
        let is_new = self.link.since.is_some_and(|since| self.facts.now < since + REDELIVERY);
        let late = if is_new && !self.rules.is_disabled { self.orphans[State::Running] } else { 0 };
        late.saturating_sub(self.session[State::Settling])
    }

    pub(super) fn limit(&self) -> usize {
        // One more place lets the worker see the head of the queue, which may be older or more urgent than due
        // countdowns.
        let peek = self.waiting.due.len().min(1);
        if let Some(count) = self.window() {
            return count.saturating_add(peek);
        }
        // Tasks that wait for a rate limit or the limit store get extra places, up to Celery's count beyond the slots.
        let most = match self.facts.celery_count {
            0 => UNLIMITED,
            count => count.saturating_sub(self.facts.slots),
        };
        let beside = most.min(self.session[State::Throttled] + self.pace.limited());
        let again = self.awaited() + self.held_again();
        let taken = self.slots_without_delivery() + self.stored.total().min(self.facts.slots);
        (self.slots() + beside + again + peek).saturating_sub(taken)
    }

    /// Whether one limit applies to the whole session. Otherwise the machine gives each consumer its own.
    fn has_session_limit(&self) -> bool {
        self.rules.broker != Broker::Credit || self.rules.is_standard()
    }

    /// The limit for the broker. It includes the exempt tasks, unless the broker leaves these out by itself.
    fn session_limit(&self) -> usize {
        let exempt = if self.link.channel.sharing != SharedPrefetch::No {
            self.link.channel.tasks.exempt()
        } else if self.facts.exempts {
            0
        } else {
            self.session.exempt()
        };
        self.limit().min(self.pool_limit()).saturating_add(exempt)
    }

    /// A further cap on the limit: 0 while tasks are returned for the visibility timeout, and little more than the
    /// slots for a pool that keeps Celery from polling while it is full.
    fn pool_limit(&self) -> usize {
        if self.link.is_blocked {
            return 0;
        }
        let Some(beyond) = self.rules.beyond_slots else { return UNLIMITED };
        let held_back = self.session[State::Throttled] + self.session[State::Offered];
        let room = self.facts.slots + beyond + held_back + self.awaited() + self.held_again();
        room.saturating_sub(self.slots_without_delivery())
    }

    /// The slots of early tasks and orphans, whose messages do not count against the broker's limit while they run.
    fn slots_without_delivery(&self) -> usize {
        self.session.with_executor() - self.session[State::Running] + self.orphans.with_executor()
    }

    /// Sums up what the worker needs, from which `credit.rs` derives the limit of each RabbitMQ consumer.
    fn need(&self) -> Need {
        let Facts { now, slots, celery_count, ended, mean, .. } = self.facts;
        let (count, free, held) = (self.window(), self.free() + self.awaited(), self.session.counted());
        // *Flowing*: many messages pass in a round trip. `self.progress` is when the executor last got or ended a task.
        let is_flowing = count.is_some() && (self.pace.ahead() > 0 || self.pace.has_backlog());
        let is_brief = ended > 0 && mean < BRIEF && (free > 0 || now < self.progress + BRIEF);
        // While all slots are busy, the unused credit of an active queue counts as if it were delivered already.
        let will_deliver = |queue: &&Queue| !is_flowing && free == 0 && queue.all.total() > 0;
        let coming =
            self.queues.values().filter(will_deliver).map(Queue::credit).fold(held, usize::saturating_add);

        Need {
            now,
            count,
            room: count.unwrap_or(0).saturating_sub(coming),
            is_exceeded: count.is_some_and(|count| held > count),
            slots,
            free,
            spare: usize::from(!self.rules.is_disabled),
            is_flowing,
            takes_surplus: is_flowing || (is_brief && !self.rules.is_disabled && celery_count > slots),
            is_crowded: celery_count > 0 && self.session.blocked() >= celery_count,
        }
    }

    /// `batch` is how many settlements may wait for each other.
    fn set_limit(&mut self, batch: usize) {
        let limit = prefetch(if self.has_session_limit() { self.session_limit() } else { self.link.opening });
        if self.link.limit.replace((limit, batch)) != Some((limit, batch)) {
            // Before the starts, whose acknowledgements would make room.
            self.actions.push_front(Action::Limit(limit, batch));
        }
    }

    /// Sets the session's limit, and replaces each RabbitMQ consumer whose own limit no longer fits.
    pub(super) fn fetch(&mut self) {
        if self.rules.is_standard() {
            // A settlement that waited would leave its place empty meanwhile.
            return self.set_limit(/* batch */ 1);
        }
        let mut need = self.need();
        // The broker answers each batch of settlements with as many deliveries. So a batch is only an eighth of the
        // count, but at least 4, or half of a count below 8.
        let batch =
            need.count.filter(|_| need.is_flowing).map_or(1, |count| (count / 8).max(count.min(8) / 2));
        self.set_limit(batch.clamp(1, 128));
        if self.has_session_limit() {
            return;
        }
        // A queue is skipped during a renewal or fetch, and if a crash could strand a cancelled consumer's deliveries.
        let mut renewals = Vec::new();
        for (id, queue) in
            self.queues.iter().filter(|(_, queue)| !queue.is_changing && !queue.rules.may_strand)
        {
            if let Some(limit) = queue.wanted(&need, self.progress) {
                need.room = need.room.saturating_sub(limit);
                renewals.push((*id, limit));
            }
        }
        renewals.into_iter().for_each(|(id, limit)| self.renew(id, limit));
    }

    /// Replaces a queue's consumer by one with this limit, or by none for 0.
    pub(super) fn renew(&mut self, id: QueueId, limit: usize) {
        let Some(queue) = self.queues.get_mut(&id) else { return };
        // The worker had no consumer, so that others would get the tasks, but its last poll found these still queued.
        // It resumes, and delays the next poll so that it does not return them again at once.
        if queue.limit == 0 && queue.messages > 0 {
            queue.poll_at = Some(self.facts.now + 2 * TICK);
        }
        self.last_consumer += 1;
        queue.renew(self.last_consumer, limit);
        (queue.is_changing, queue.renewed) = (true, Some(self.facts.now));
        // With `drains`, the old consumer first gets the deliveries that are in flight.
        let drains = queue.rules.counts_deliveries && queue.rules.can_pause;
        self.actions.push_front(Action::Renew { queue: id, limit: prefetch(limit), drains });
    }
}

fn prefetch(limit: usize) -> Prefetch {
    match limit {
        0 => Prefetch::Nothing,
        UNLIMITED => Prefetch::Unlimited,
        limit => Prefetch::Session(clamp(limit)),
    }
}

/// AMQP's largest limit is 65,535. Celery uses no limit above it; this keeps the largest.
fn clamp(count: usize) -> u16 {
    u16::try_from(count).unwrap_or(u16::MAX)
}
