//! Decides where a task waits: for its ETA, for its limits, or in the *line* of tasks that only need a slot.
//!
//! Countdowns are *exempt*: they do not count against the prefetch count. Beyond `worker_eta_task_limit` they are
//! *parked*: the worker keeps only the right to settle them, and has them delivered again when they are due.

use std::sync::Arc;

use chrono::{DateTime, Utc};

use super::{Machine, Schedule, Waiting};
use crate::dispatch::{Action, Facts, State, Task, Ticket};

impl<T: Task> Machine<T> {
    pub(super) fn receive(&mut self, mut task: T, eta: Option<DateTime<Utc>>) {
        let ticket = *task.ticket();
        if !ticket.is_from_store() {
            self.queues.entry(ticket.queue).and_modify(|queue| queue.acks_late |= ticket.acks_late);
            // Like a countdown, a task that joins those waiting for a rate limit needs no slot now. `pace` counts such
            // deliveries: after a streak of them, the worker may take many messages at once.
            let joins_backlog =
                self.session[State::Backlogged] > 0 && self.free() > 0 && task.rate().is_some();
            self.pace.note(&ticket, eta.is_some() || joins_backlog, self.is_limited(&task), self.facts.now);
        }
        let Some(eta) = eta else { return self.admit(task) };
        task.ticket_mut().was_scheduled = true;
        self.shift(&mut task, State::Scheduled);
        self.serial += 1;
        self.waiting.scheduled.insert((eta, self.serial), task);
    }

    /// Admits the countdowns that are due, and parks the latest ones beyond `worker_eta_task_limit`.
    pub(super) fn release_due(&mut self) {
        // Nothing is due unless the broker has lately confirmed the deliveries (`has_claim`). The executor would drop
        // such tasks, and the broker may come back without their messages.
        let Facts { wall, has_claim, .. } = self.facts;
        let is_due = |(eta, _): &(DateTime<Utc>, u64)| has_claim && *eta <= wall;
        while let Some(first) = self.waiting.parked.first_entry().filter(|first| is_due(first.key())) {
            let (queue, parked) = first.remove();
            self.exempt(&queue, -1);
            self.actions.push_back(Action::Unpark(parked));
        }
        while let Some(first) = self.waiting.scheduled.first_entry().filter(|first| is_due(first.key())) {
            let task = first.remove();
            self.admit(task);
        }
        // The limit applies to all unsettled deliveries but those that are parked or in a rate limit's backlog.
        let others =
            self.session.unsettled() - self.session[State::Scheduled] - self.session[State::Backlogged];
        while others + self.waiting.scheduled.len() > self.rules.eta_task_limit
            && let Some((key, task)) = self.waiting.scheduled.pop_last()
        {
            self.waiting.parked.insert(key, (task.queue().clone(), task.park()));
        }
        self.release_throttled();
    }

    fn is_limited(&self, task: &T) -> bool {
        self.rules.has_store && task.has_limits()
    }

    /// Sends a due task on: to the limit store unless it has waited for its limit (`has_turn`), to its rate limit, or
    /// to the line.
    fn admit(&mut self, mut task: T) {
        if !task.ticket().has_turn && self.is_limited(&task) {
            self.shift(&mut task, State::Offered);
            self.actions.push_back(Action::Offer(task));
        } else if let Some(rate) = task.rate().filter(|_| self.rules.obeys_rates) {
            self.throttle(task, &rate);
        } else {
            self.line_up(task, /* again */ false);
        }
    }

    /// Lets a task wait for a slot. One that comes `again` was recalled from the executor, so it goes first and counts as overdue.
    pub(super) fn line_up(&mut self, mut task: T, again: bool) {
        let since = self.facts.now.checked_sub(self.pace.max_wait() * again.into()).unwrap_or(self.facts.now);
        let ticket @ Ticket { queue, was_scheduled, has_turn, rank, .. } = *task.ticket();
        // In adaptive delivery, due countdowns wait apart from the line, by queue, rank (priority, lowest first) and
        // arrival.
        let is_due = was_scheduled && !has_turn && !self.rules.is_standard();
        self.shift(&mut task, if is_due { State::Due } else { State::Ready });
        if is_due {
            self.serial += 1;
            // Serial numbers start at 2⁶³, so the mirrored one of a recalled task is lower than all others.
            let order = if again { u64::MAX - self.serial } else { self.serial };
            self.waiting.due.insert((queue, rank, order), (since, task));
        } else if ticket.is_from_store() {
            self.waiting.admitted.push_back(task);
        } else {
            // While countdowns are due, the task passes the less urgent ones of its queue in the line. Otherwise each
            // of those would let a countdown start before it.
            let is_passed =
                |other: &Ticket| other.queue == queue && other.rank > rank && !self.waiting.due.is_empty();
            let last_before = self.waiting.line.iter().rposition(|(_, other)| !is_passed(other.ticket()));
            let place = if again { 0 } else { last_before.map_or(0, |last| last + 1) };
            self.waiting.line.insert(place, (since, task));
        }
    }

    pub(crate) fn take_scheduled(&mut self, is_taken: impl Fn(&T) -> bool) -> Vec<T> {
        let (taken, left): (Schedule<T>, _) =
            std::mem::take(&mut self.waiting.scheduled).into_iter().partition(|(_, task)| is_taken(task));
        self.waiting.scheduled = left;
        taken.values().for_each(|task| self.exempt(task.queue(), -1));
        taken.into_values().collect()
    }

    /// Counts a delivery like a countdown, although the machine does not get it.
    pub(crate) fn hold_outside(&mut self, ticket: &mut Ticket, queue: &Arc<str>) {
        self.count(ticket, -1);
        ticket.state = State::Scheduled;
        self.count(ticket, 1);
        self.exempt(queue, 1);
    }

    /// Ends the exemption of a delivery that [`hold_outside`](Self::hold_outside) has counted.
    pub(crate) fn release_outside(&mut self, queue: &Arc<str>) {
        self.exempt(queue, -1);
    }

    pub(crate) fn parked(&self) -> usize {
        self.waiting.parked.len()
    }

    /// Gives up all tasks that wait. Those that are parked return to their queues.
    pub(crate) fn take_waiting(&mut self) -> Vec<T> {
        let Waiting { checking, admitted, line, due, elsewhere, scheduled, parked } =
            std::mem::take(&mut self.waiting);
        parked.into_values().for_each(|(queue, _)| self.exempt(&queue, -1));
        let mut tasks: Vec<_> = checking.map(|check| check.task).into_iter().chain(admitted).collect();
        tasks.extend(line.into_iter().chain(due.into_values()).map(|(_, task)| task));
        tasks.extend(elsewhere.into_iter().map(|(.., task)| task));
        tasks.extend(scheduled.into_values().chain(self.throttled.take_all()));
        tasks.iter_mut().for_each(|task| self.shift(task, State::Settling));
        tasks
    }
}
