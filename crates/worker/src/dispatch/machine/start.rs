//! Decides which task gets the next slot: one from the limit store, then one that has waited for its run on another
//! worker, and then the head of the *line* (all other ready tasks, in order) or a due countdown.
//!
//! Before a redelivered late task starts, the judge is asked whether another worker runs it. That question counts as the task's
//! start, so it is asked only when a slot is free. Later tasks wait a moment for the first answer, which keeps their order and
//! that slot. They never wait for a further one.
//!
//! Short tasks may go *ahead*: the executor gets them before a slot is free. A task that is suspected of killing
//! workers runs *alone*, with no other beside it. The limit store and the queues take *turns* at free slots.
//! `facts.has_claim`: the broker has lately confirmed that the deliveries are this worker's. `facts.is_held_back`: too
//! many results and messages wait for their servers. `machine.rs` explains the fields of `waiting` and `link`.

use std::time::Duration;

use tokio::time::Instant;

use super::{Check, DueKey, Machine};
use crate::dispatch::{Action, Fate, State, Task, Ticket};

/// After a first burst, a worker asks one question in this time, and other redelivered tasks start without one. Short
/// tasks are redelivered by the thousand, and those that had started are among the first.
const QUESTION: Duration = Duration::from_millis(500);
/// The pause before the next question about a task that runs on another worker.
const ASK_AGAIN: Duration = Duration::from_millis(1300);
/// How long other tasks wait for the first answer about a task.
const HOLD: Duration = Duration::from_millis(500);
/// How long other tasks wait for one that runs alone: until it starts, and again while it runs. Its last attempt has no limit.
const ALONE: Duration = Duration::from_secs(300);
/// About ten years.
const FOREVER: Duration = Duration::from_secs(300 << 20);

/// The list that has the next task. `Admitted` tasks are from the limit store, and `Elsewhere` ones await a question.
#[derive(Clone, Copy, PartialEq)]
enum Source {
    Admitted,
    Elsewhere,
    Due(DueKey),
    Line,
}

impl<T: Task> Machine<T> {
    /// The number of tasks that have a slot, or are ahead of the slots.
    pub(super) fn busy(&self) -> usize {
        // The tasks of this connection, of earlier ones and of the limit store. `load` is the executor's own count.
        let counted =
            self.session.with_executor() + self.orphans.with_executor() + self.stored.with_executor();
        self.facts.load.min(counted)
    }

    /// The slots that ordinary tasks may have.
    pub(super) fn slots(&self) -> usize {
        let waits_to_be_alone =
            self.waiting.checking.as_ref().is_some_and(|check| check.task.ticket().runs_alone);
        if waits_to_be_alone || self.alone_until.is_some() || self.facts.is_held_back {
            0
        } else {
            self.facts.slots
        }
    }

    pub(super) fn free(&self) -> usize {
        self.slots().saturating_sub(self.busy())
    }

    /// How many tasks of the limit store would start at once. None do while the broker is silent, because they could
    /// send nothing.
    pub(crate) fn free_for_store(&self) -> usize {
        if !self.facts.has_claim {
            return 0;
        }
        let before = if self.owes_queues() { self.waiting.line.len() + self.waiting.due.len() } else { 0 };
        // `stored_turns` counts the tasks of the store that their rate limit is about to let start.
        let promised = self.waiting.admitted.len() + self.stored_turns();
        self.free().saturating_sub(before + promised + usize::from(self.is_held_up()))
    }

    /// Whether no task of the queues has started since the store's turn.
    pub(crate) fn owes_queues(&self) -> bool {
        !self.link.is_stores_turn
    }

    /// The unsettled deliveries that the executor has.
    pub(super) fn submitted(&self) -> usize {
        self.session[State::Starting] + self.session[State::Running]
    }

    /// Submits waiting tasks to the executor, or to the judge's check, until the next one has to wait for a slot.
    pub(super) fn start(&mut self) {
        let (now, is_busy) = (self.facts.now, self.busy() > 0);
        self.alone_until.take_if(|until| !is_busy || *until <= now);
        let depth = self.depth();
        // The executor may have `depth.kept` unsettled deliveries, or `depth.most` while tasks are short. Those beyond
        // `kept` may be recalled, so an app that gets `task_received` (`is_observed`) must not hear of them.
        let most = if self.facts.is_observed { depth.kept } else { depth.most };
        let is_store_next = self.link.store_is_due && self.link.is_stores_turn;
        while self.advance_check()
            && !self.facts.is_held_back
            && let Some((source, ticket)) = self.next(is_store_next)
        {
            // Each new check moves `asked_until` on by `QUESTION`. The burst is 16 questions, and two for each slot.
            let may_ask = || self.asked_until < now + QUESTION * (16 + 2 * self.facts.slots as u32);
            let asks = ticket.is_suspect && (source == Source::Elsewhere || ticket.runs_alone || may_ask());
            // A countdown in the executor would pass an urgent task that is still in its queue. So tasks from outside
            // the line go ahead only while `pace` expects that some can start soon.
            let may_go_ahead = self.submitted() < most && (source == Source::Line || self.pace.ahead() > 0);
            let needs_slot = if asks { !ticket.runs_alone } else { !may_go_ahead };
            let is_full = self.free() == 0;
            if is_full && needs_slot {
                return;
            }
            let Some((task, is_first)) = self.take(source) else { return };
            if asks {
                self.check(task, is_first, source != Source::Elsewhere);
            } else {
                self.submit(task, is_full && self.submitted() >= depth.kept);
            }
        }
    }

    /// Makes a task the one that the judge is asked about, or sets it aside while another is. `is_first` says that no
    /// question about it was asked. Only if it `is_new` (never set aside), it moves `asked_until` and holds others up.
    fn check(&mut self, mut task: T, is_first: bool, is_new: bool) {
        let now = self.facts.now;
        self.asked_until = self.asked_until.max(now) + QUESTION * is_new.into();
        if self.waiting.checking.is_some() {
            return self.set_aside(task, now, is_first);
        }
        if is_new {
            self.shift(&mut task, State::Checking);
        }
        let holds_until = now + HOLD * is_new.into();
        self.waiting.checking = Some(Check { task, since: now, is_asked: false, is_first, holds_until });
    }

    fn set_aside(&mut self, mut task: T, until: Instant, is_first: bool) {
        self.shift(&mut task, State::Elsewhere);
        let place = self.waiting.elsewhere.partition_point(|(at, ..)| *at <= until);
        self.waiting.elsewhere.insert(place, (until, is_first, task));
    }

    /// Whether other tasks wait behind the one that is checked.
    fn is_held_up(&self) -> bool {
        let holds = |check: &Check<T>| check.task.ticket().runs_alone || self.facts.now < check.holds_until;
        self.waiting.checking.as_ref().is_some_and(holds)
    }

    /// Advances the check of a task, and returns whether others may start.
    fn advance_check(&mut self) -> bool {
        let (now, is_busy) = (self.facts.now, self.busy() > 0);
        // A task that has waited too long for the worker to empty goes back to its queue.
        let is_late = |check: &mut Check<T>| !check.is_asked && now >= check.since + ALONE;
        if let Some(check) = self.waiting.checking.take_if(is_late) {
            self.end(check.task, Fate::Postpone(/* least deaths */ 0));
        }
        let is_held_up = self.is_held_up();
        let Some(mut check) = self.waiting.checking.take() else { return self.alone_until.is_none() };
        if !(self.link.is_asking || (is_busy && check.task.ticket().runs_alone)) {
            (check.is_asked, self.link.is_asking) = (true, true);
            self.actions.push_back(Action::Ask { question: check.task.question(), is_first: check.is_first });
        }
        if !is_held_up && check.task.ticket().state == State::Checking {
            // This frees its place in the prefetch count.
            self.shift(&mut check.task, State::Elsewhere);
        }
        self.waiting.checking = Some(check);
        !is_held_up
    }

    /// Takes the most urgent due countdown of each queue, and returns the oldest of these. Ranks (priorities, lowest
    /// first) cannot be compared between queues.
    pub(super) fn first_due(&self) -> Option<(&DueKey, &(Instant, T))> {
        let from = |queue| self.waiting.due.range((queue, 0, 0)..).next();
        std::iter::successors(from(0), |((queue, ..), _)| from(queue + 1))
            .min_by_key(|((.., serial), _)| *serial)
    }

    /// Chooses the next task. With `is_store_next`, the last free slot is kept for the limit store.
    fn next(&self, is_store_next: bool) -> Option<(Source, Ticket)> {
        if let Some(task) = self.waiting.admitted.front() {
            return Some((Source::Admitted, *task.ticket()));
        }
        let head = |source, (since, task): &(Instant, T)| (*since, (source, *task.ticket()));
        let due =
            self.first_due().filter(|_| self.facts.has_claim).map(|(key, due)| head(Source::Due(*key), due));
        let next = match (self.waiting.line.front().map(|line| head(Source::Line, line)), due) {
            (Some((since, line)), Some((due_since, due))) => {
                let is_line = match due.1.rank {
                    rank if line.1.queue == due.1.queue && line.1.rank != rank => line.1.rank < rank,
                    // It has waited in another worker already.
                    _ if line.1.was_passed_on => true,
                    // No task in the queue can be more urgent than this countdown, so the longer wait decides.
                    0 => since < due_since,
                    // A more urgent task may hide in the queue, so the two take turns.
                    _ => self.link.is_lines_turn,
                };
                Some(if is_line { line } else { due })
            }
            (line, due) => line.or(due).map(|(_, next)| next),
        };
        let may_ask = |at: Instant| at <= self.facts.now && self.waiting.checking.is_none();
        let elsewhere = self.waiting.elsewhere.front().filter(|(at, ..)| may_ask(*at));
        let next = elsewhere.map(|(.., task)| (Source::Elsewhere, *task.ticket())).or(next);
        next.filter(|_| !is_store_next || self.free() > 1)
    }

    /// Removes the next task from this list, and notes whose turn is next. Also returns whether a question about the
    /// task would be the first.
    fn take(&mut self, source: Source) -> Option<(T, bool)> {
        self.link.is_stores_turn |= source != Source::Admitted;
        if matches!(source, Source::Due(_) | Source::Line) {
            self.link.is_lines_turn = source != Source::Line;
        }
        match source {
            Source::Admitted => self.waiting.admitted.pop_front().map(|task| (task, true)),
            Source::Elsewhere => {
                self.waiting.elsewhere.pop_front().map(|(_, is_first, task)| (task, is_first))
            }
            Source::Due(key) => self.waiting.due.remove(&key).map(|(_, task)| (task, true)),
            Source::Line => self.waiting.line.pop_front().map(|(_, task)| (task, true)),
        }
    }

    fn submit(&mut self, mut task: T, is_ahead: bool) {
        debug_assert!(
            matches!(task.ticket().state, State::Ready | State::Due | State::Checking | State::Elsewhere),
            "a task starts out of turn: {:?}",
            task.ticket()
        );
        let state = if task.ticket().acks_late { State::Running } else { State::Starting };
        if is_ahead {
            self.ahead.push_back(self.facts.now);
        } else {
            self.progress = self.facts.now;
        }
        if self.max_wait().is_some() && self.busy() >= self.facts.slots {
            self.queued.push_back(self.facts.now);
        }
        self.shift(&mut task, state);
        self.facts.load += 1;
        self.actions.push_back(Action::Start { task, is_ahead });
    }

    /// Acts on the judge's answer about the checked task. Without an answer, the task runs.
    pub(super) fn judged(&mut self, fate: Option<Fate>) {
        self.link.is_asking = false;
        let Some(Check { mut task, .. }) = self.waiting.checking.take_if(|check| check.is_asked) else {
            return;
        };
        let now = self.facts.now;
        match fate.unwrap_or(Fate::Run) {
            Fate::Wait => {
                let next = now + self.jitter(ASK_AGAIN);
                self.set_aside(task, next, /* is_first */ false);
            }
            Fate::Run => {
                let Ticket { runs_alone, is_last_attempt, .. } = *task.ticket();
                self.alone_until = runs_alone.then(|| now + if is_last_attempt { FOREVER } else { ALONE });
                task.ticket_mut().is_suspect = false;
                self.submit(task, /* is_ahead */ false);
            }
            fate => self.end(task, fate),
        }
    }

    fn end(&mut self, mut task: T, fate: Fate) {
        self.shift(&mut task, State::Settling);
        self.actions.push_back(Action::End(task, fate));
    }
}
