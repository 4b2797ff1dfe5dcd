//! Holds tasks for Celery's `rate_limit`, in one *lane* for each task name. Their messages stay unacknowledged. A task
//! gets its *turn* when its rate allows a start, and then waits for a slot.
//!
//! With a limit store, such tasks block no others: a worker with a free slot moves them to a *backlog*, which does not
//! count against its prefetch count. From time to time it gives back the later ones, which is a *rotation*. So other
//! workers get their share, and no delivery reaches RabbitMQ's `consumer_timeout`.
//!
//! `session` counts the tasks of this connection by state, and `stored` those from the limit store. `free()` is the
//! number of free slots, and `line_up` lets a task wait for one. `shift` changes a task's state. `Broker::Credit` is a
//! broker like RabbitMQ, and `Broker::Exact` one whose deliveries the worker can stop.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::{Machine, Rotation};
use crate::dispatch::{Action, Broker, Facts, NO_QUEUE, State, Task, Ticket};
use crate::task::Rate;

/// So long before its rate limit allows it, a task is taken from the limit store.
const EARLY: Duration = Duration::from_millis(10);
/// A rotation is due after an eighth of the time that the backlog needs to drain, and after [`LONGEST`] at the latest.
const PART: u32 = 8;
const LONGEST: Duration = Duration::from_secs(600);
/// Two rotations are at least this far apart for each task of the backlog, counting at least [`FEWEST`] tasks.
const EACH_RETURN: Duration = Duration::from_millis(10);
const FEWEST: u32 = 100;

fn is_stored<T: Task>(task: &T) -> bool {
    task.ticket().is_from_store()
}

/// Where a new task goes in its lane, to keep the broker's order: lower ranks (priorities) come first, and queues take
/// turns. A task from the limit store holds a permit, and so goes first.
fn place_in<T: Task>(lane: &VecDeque<T>, task: &T) -> usize {
    if is_stored(task) {
        return 0;
    }
    let Ticket { queue, rank, .. } = *task.ticket();
    let is_before = |other: &T| other.ticket().queue == queue && other.ticket().rank <= rank;
    let place = lane.iter().rposition(is_before).map_or(0, |last| last + 1);
    place + usize::from(lane.get(place).is_some_and(|next| next.ticket().queue != queue))
}

/// How many starts its rate allows before a task expires.
fn starts_left<T: Task>(task: &T, interval: Duration, facts: &Facts) -> usize {
    let left = task.expires().map(|expires| (expires - facts.wall).to_std().unwrap_or_default());
    left.map_or(usize::MAX, |left| left.div_duration_f64(interval) as usize)
}

impl<T: Task> Machine<T> {
    pub(super) fn throttle(&mut self, mut task: T, rate: &Rate) {
        task.ticket_mut().has_turn = true; // it counts in `room_for_turns` once it waits for a slot
        self.shift(&mut task, State::Throttled);
        self.pace.note_rate(self.facts.now); // keeps adaptive delivery at Celery's prefetch count for a while
        self.link.rotation.has_news = true; // the backlog may grow
        let (interval, lane) = self.throttled.push(task.name().into(), rate, task, self.facts.now);
        if self.rules.has_store
            && let Some(task) = lane.pop_back()
        {
            // A task that can expire moves forward, so that it starts within half of its remaining time.
            let place = place_in(lane, &task).min(starts_left(&task, interval, &self.facts) / 2);
            lane.insert(place.max(lane.partition_point(is_stored)), task);
        }
    }

    pub(super) fn lift_rate(&mut self, name: &str) {
        for mut task in self.throttled.lift(name) {
            task.ticket_mut().has_turn = is_stored(&task);
            self.line_up(task, /* again */ false);
        }
    }

    /// How many tasks may get their turn now. Without this bound, a backlog would pile up before busy slots, and then
    /// start all at once. `pace.ahead()` is how many tasks can start soon, and `waiting.line` has those without a slot.
    pub(super) fn room_for_turns(&self) -> usize {
        if !self.rules.has_store {
            return usize::MAX;
        }
        let waiting = self.waiting.line.iter().filter(|(_, task)| task.ticket().has_turn).count();
        (1 + self.free() + self.pace.ahead()).saturating_sub(waiting)
    }

    pub(super) fn release_throttled(&mut self) {
        for _ in 0..self.throttled.next_turn().map_or(0, |_| self.room_for_turns()) {
            let Some(task) = self.throttled.pop(self.facts.now) else { return };
            self.line_up(task, /* again */ false);
        }
    }

    /// How many tasks from the limit store are about to get their turn.
    pub(super) fn stored_turns(&self) -> usize {
        self.throttled.due_by(self.facts.now + EARLY).min(self.stored[State::Throttled])
    }

    /// How many calls from the store the rate limit of a task lets start now. If that is none, also when it will be one.
    pub(crate) fn allowance(&self, name: &str, rate: Option<Rate>) -> (usize, Option<Instant>) {
        let Some(rate) = rate.filter(|_| self.rules.obeys_rates) else { return (u16::MAX.into(), None) };
        let (next, interval) = self.throttled.next_free(name, &rate, self.facts.now, is_stored);
        match (self.facts.now + EARLY).checked_duration_since(next) {
            Some(time) => (1 + usize::from(time.div_duration_f64(interval) as u16), None),
            None => (0, next.checked_sub(EARLY)),
        }
    }

    /// Grows the backlog while a slot is free, and rotates it when that is due. The broker must take returns without
    /// harm, and must have confirmed lately that the deliveries are still this worker's (`has_claim`).
    pub(super) fn pass_backlog(&mut self) {
        let can_give_back =
            matches!(self.rules.broker, Broker::Credit | Broker::Exact) && !self.facts.counts_deliveries;
        if !(self.rules.has_store && can_give_back && self.facts.has_claim) {
            return;
        }
        if self.free() > 0
            && self.session[State::Throttled] > 0
            && std::mem::take(&mut self.link.rotation.has_news)
        {
            self.grow_backlog();
        }
        if self.is_rotation_due() {
            self.return_backlog();
        }
    }

    /// Whether a task can safely go back to its queue. A quorum queue counts each return, and a policy of RabbitMQ may
    /// drop a former countdown for its age. `keeps_consumer` marks a queue that is ordered or may be a quorum queue.
    fn may_return(&self, ticket: &Ticket) -> bool {
        let rules = self.queues.get(&ticket.queue).map(|queue| queue.rules).unwrap_or_default();
        let has_queue = !ticket.is_from_store() && ticket.queue != NO_QUEUE;
        let is_old = ticket.was_scheduled && self.rules.broker == Broker::Credit;
        has_queue && !(is_old || rules.counts_deliveries || rules.keeps_consumer())
    }

    /// Moves throttled tasks into the backlog, with two exceptions. A *worn* task, whose queue has counted several
    /// deliveries, is left out, or a worker that keeps crashing would bring a whole queue to its delivery limit. So is
    /// a task that expires before its lane could drain four times, because another worker may start it sooner.
    fn grow_backlog(&mut self) {
        let (mut throttled, newest) = (std::mem::take(&mut self.throttled), self.session[State::Throttled]);
        for (interval, lane) in throttled.lanes() {
            let length = lane.len();
            for task in
                lane.iter_mut().rev().filter(|task| task.ticket().state == State::Throttled).take(newest)
            {
                let ticket = *task.ticket();
                let fits = starts_left(task, interval, &self.facts) / 4 > length
                    && self.session[State::Backlogged] < self.rules.eta_task_limit;
                // A countdown (`was_scheduled`) joins even if it cannot return: the worker would hold it anyway.
                if fits && !ticket.is_worn && (self.may_return(&ticket) || ticket.was_scheduled) {
                    self.link.rotation.since.get_or_insert(self.facts.now);
                    self.shift(task, State::Backlogged);
                }
            }
        }
        self.throttled = throttled;
    }

    /// `since` is the time of the last rotation, or of the start of the backlog.
    fn is_rotation_due(&mut self) -> bool {
        let Rotation { since: Some(since), joined, .. } = self.link.rotation else {
            return false;
        };
        let (mut count, mut needed) = (0_u32, Duration::ZERO);
        for (interval, lane) in self.throttled.lanes() {
            let length = u32::try_from(lane.len()).unwrap_or(u32::MAX);
            (count, needed) = (count.saturating_add(length), needed.max(interval.saturating_mul(length)));
        }
        let least = count.max(FEWEST) * EACH_RETURN;
        // After another worker has `joined`, each pause is as long as the time since then, so the pauses double.
        let pause = joined.map_or(LONGEST, |joined| since - joined).min(needed / PART);
        self.facts.now >= since + pause.max(least).min(LONGEST)
    }

    /// Makes a rotation: each lane keeps its first tasks, and returns the others to their queues.
    pub(super) fn return_backlog(&mut self) {
        if self.link.rotation.since.take().is_none() {
            return;
        }
        let (mut throttled, mut returned) = (std::mem::take(&mut self.throttled), Vec::new());
        for (interval, lane) in throttled.lanes() {
            // A worker with a free slot keeps the older half, and a busy one only Celery's count or less. No lane keeps
            // more than can start within `LONGEST`.
            let is_consumed =
                lane.iter().all(|task| is_stored(task) || self.queues.contains_key(&task.ticket().queue));
            let most = match self.free() {
                0 if self.is_paced() => 0, // this worker holds no task that will not start soon
                1.. if is_consumed => self.facts.celery_count.max(lane.len() / 2),
                _ => self.facts.celery_count,
            };
            let kept = most.max(self.facts.slots).min(LONGEST.div_duration_f64(interval) as usize);
            for mut task in lane.split_off(kept.min(lane.len())) {
                if self.may_return(task.ticket()) {
                    self.shift(&mut task, State::Settling);
                    returned.push(task);
                } else {
                    lane.push_back(task);
                }
            }
        }
        self.throttled = throttled;
        self.link.rotation.since = (self.session[State::Backlogged] > 0).then_some(self.facts.now);
        self.actions.extend((!returned.is_empty()).then_some(Action::Return(returned)));
    }
}
