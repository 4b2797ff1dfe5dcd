//! What holds after each step.

use super::{Machine, Waiting};
use crate::dispatch::{Action, State, Task};

impl<T: Task> Machine<T> {
    pub(super) fn assert_invariants(&self) {
        self.assert_waiting_tasks_are_counted();
        self.assert_parts_fit_the_session();
        let is_asked = self.waiting.checking.as_ref().is_some_and(|check| check.is_asked);
        assert!(self.link.is_asking || !is_asked, "a task waits for an answer that will not come");
        if self.rules.is_standard() {
            self.assert_messages_stay_in_place();
        }
    }

    /// A count may be higher, because a task that has left is reported only later.
    fn assert_waiting_tasks_are_counted(&self) {
        let Waiting { admitted, line, due, elsewhere, scheduled, parked, .. } = &self.waiting;
        for (state, waiting) in [
            (State::Scheduled, scheduled.len() + parked.len()),
            (State::Due, due.len()),
            (State::Ready, admitted.len() + line.len()),
            (State::Elsewhere, elsewhere.len()),
        ] {
            let counted = self.session[state] + self.orphans[state] + self.stored[state];
            assert!(waiting <= counted, "{waiting} tasks are {state:?}, but only {counted} are counted");
        }
    }

    fn assert_parts_fit_the_session(&self) {
        let of_session = self.session.total();
        let of_queues: usize = self.queues.values().map(|queue| queue.all.total()).sum();
        assert!(of_queues <= of_session, "the queues have {of_queues} of {of_session} tasks");
        let of_channel = self.link.channel.tasks.total();
        assert!(of_channel <= of_session, "the channel has {of_channel} of {of_session} tasks");
    }

    /// Standard delivery replaces no consumer, and returns a message only for limits or the visibility timeout.
    fn assert_messages_stay_in_place(&self) {
        let departs = |action: &Action<T>| match action {
            Action::Renew { .. } | Action::Poll(_) | Action::Start { is_ahead: true, .. } => true,
            Action::Return(_) => !(self.rules.has_store || self.link.is_blocked),
            _ => false,
        };
        assert!(!self.actions.iter().any(departs), "standard delivery departs from Celery's");
        assert!(self.waiting.due.is_empty(), "standard delivery has due tasks beside its prefetch count");
    }
}
