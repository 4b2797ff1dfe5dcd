//! The states of a task in the dispatch machine, and how they are counted.

use std::ops::Index;
use std::sync::{Arc, Once};

/// Identifies a queue within a connection.
pub(crate) type QueueId = u32;
/// Stands for the queue of a task that runs from memory, because the broker has lost its message. It cannot return.
pub(crate) const NO_QUEUE: QueueId = QueueId::MAX - 1;

/// Where a task is between its delivery and its end.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum State {
    /// Its message is being read, or is about to be settled without a run.
    #[default]
    Settling,
    /// It waits for its ETA.
    Scheduled,
    /// Its ETA has come, and it waits for a slot outside the prefetch count. Only adaptive delivery has this state.
    Due,
    /// It is on its way to the limit store.
    Offered,
    /// It waits to be offered again, because the limit store is unavailable or full, or it may be a duplicate.
    Unstored,
    /// It waits for its rate limit.
    Throttled,
    /// The same, but outside the prefetch count, so that the worker gets the tasks behind it.
    Backlogged,
    /// It waits for a slot.
    Ready,
    /// It waits for the judge's answer, or for the worker to empty so that it can run alone.
    Checking,
    /// Another worker runs it.
    Elsewhere,
    /// The executor has it, and acknowledges it at its start.
    Starting,
    /// The executor has it, and acknowledges it at its end.
    Running,
    /// It has ended and left its slot. It is acknowledged when its result and its messages are written.
    Writing,
    /// It runs, and its message is settled.
    Acknowledged,
}

const EXEMPT: [State; 6] =
    [State::Scheduled, State::Due, State::Unstored, State::Backlogged, State::Elsewhere, State::Writing];

impl State {
    /// Whether it takes nothing from the prefetch count.
    pub(super) fn is_exempt(self) -> bool {
        EXEMPT.contains(&self)
    }

    pub(super) fn is_with_executor(self) -> bool {
        matches!(self, State::Starting | State::Running | State::Acknowledged)
    }
}

/// What the machine knows of a task. It travels with the right to settle the message, so no end goes uncounted.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Ticket {
    pub(super) state: State,
    pub(super) queue: QueueId,
    /// The number of the consumer that has delivered it. It is 0 for the limit store.
    pub(super) consumer: u32,
    pub(super) was_scheduled: bool,
    /// Whether it comes from the limit store or has waited for its rate limit. Back in its queue, it would wait again.
    pub(super) has_turn: bool,
    /// Whether its queue has counted several deliveries of it. It then never becomes [`State::Backlogged`].
    pub is_worn: bool,
    pub acks_late: bool,
    pub is_redelivered: bool,
    /// Whether an earlier worker has received it and left it to others.
    pub was_passed_on: bool,
    /// Whether it may have started on another worker, so that the judge is asked first.
    pub is_suspect: bool,
    /// Whether it is suspected of killing workers, so that no other task may run beside it.
    pub runs_alone: bool,
    /// Whether it fails if this worker dies too.
    pub is_last_attempt: bool,
    /// Whether its body exceeds `MAX_LIGHT_BODY`. Adaptive delivery then prefetches as Celery does for a while.
    pub is_large: bool,
    pub can_expire: bool,
    /// Its priority in its queue, lowest first.
    pub rank: u8,
}

/// Tells the machine that a task has left the state of this ticket.
#[derive(Debug, Clone)]
pub(crate) struct Report {
    pub ticket: Ticket,
    /// Its new state, or `None` if the machine no longer counts it in any state.
    pub next: Option<State>,
    /// The name of its queue, if either state is [`State::Writing`].
    pub queue: Option<Arc<str>>,
}

impl Ticket {
    pub(super) fn is_from_store(&self) -> bool {
        self.consumer == 0
    }

    /// Notes that the message is settled. Returns a report the first time: a task with the executor becomes
    /// `Acknowledged`, and any other leaves the machine.
    pub(crate) fn settle(&mut self) -> Option<Report> {
        let report =
            Report { next: self.state.is_with_executor().then_some(State::Acknowledged), ..self.end() };
        (std::mem::replace(&mut self.state, State::Acknowledged) != State::Acknowledged).then_some(report)
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.state == State::Acknowledged
    }

    /// Notes that the task has left its slot while its writes wait. It leaves the machine if its message is settled.
    pub(crate) fn leave_slot(&mut self) -> Option<Report> {
        let next = (self.state != State::Acknowledged).then_some(State::Writing);
        let report = self.state.is_with_executor().then(|| Report { next, ..self.end() })?;
        self.state = next.unwrap_or(self.state);
        Some(report)
    }

    /// The report that the worker no longer has the task.
    pub(crate) fn end(self) -> Report {
        Report { ticket: self, next: None, queue: None }
    }
}

/// Changes a count of tasks. One that would fall below zero is a bug, but no reason for a release build to end its tasks.
pub(super) fn recount(count: usize, change: isize, state: State) -> usize {
    static LOGGED: Once = Once::new();
    let changed = count.checked_add_signed(change);
    debug_assert!(changed.is_some(), "more tasks leave the state {state:?} than have entered it");
    changed.unwrap_or_else(|| {
        LOGGED.call_once(|| {
            tracing::error!(
                "The worker has miscounted its tasks in the state {state:?}. Please report this bug."
            );
        });
        0
    })
}

/// The number of tasks in each state.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Tally([usize; State::Acknowledged as usize + 1]);

impl Tally {
    pub(super) fn add(&mut self, state: State, change: isize) {
        self.0[state as usize] = recount(self[state], change, state);
    }

    pub(super) fn merge(&mut self, other: Tally) {
        self.0.iter_mut().zip(other.0).for_each(|(own, other)| *own += other);
    }

    pub(super) fn total(&self) -> usize {
        self.0.iter().sum()
    }

    pub(super) fn unsettled(&self) -> usize {
        self.total() - self[State::Acknowledged]
    }

    pub(super) fn exempt(&self) -> usize {
        EXEMPT.into_iter().map(|state| self[state]).sum()
    }

    /// Those that the prefetch count limits.
    pub(super) fn counted(&self) -> usize {
        self.unsettled() - self.exempt()
    }

    /// The counted tasks that neither have a slot nor wait for one.
    pub(super) fn blocked(&self) -> usize {
        self[State::Throttled] + self[State::Settling] + self[State::Offered]
    }

    pub(super) fn with_executor(&self) -> usize {
        self[State::Starting] + self[State::Running] + self[State::Acknowledged]
    }
}

impl Index<State> for Tally {
    type Output = usize;

    fn index(&self, state: State) -> &usize {
        &self.0[state as usize]
    }
}
