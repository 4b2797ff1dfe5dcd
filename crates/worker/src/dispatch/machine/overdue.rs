//! Returns the tasks that have waited for a slot beyond the visibility timeout.
//!
//! With Celery, other workers take such a task once that timeout is over. This worker renews its leases, so behind hung
//! tasks it would wait forever. After returning it, the worker is *blocked*: it fetches nothing until a slot is free,
//! or it would get the same tasks again.

use std::time::Duration;

use tokio::time::Instant;

use super::Machine;
use crate::dispatch::{Action, Broker, NO_QUEUE, State, Task};

impl<T: Task> Machine<T> {
    pub(crate) fn is_blocked(&self) -> bool {
        self.link.is_blocked
    }

    pub(super) fn max_wait(&self) -> Option<Duration> {
        self.facts.visibility_timeout.filter(|_| self.rules.broker == Broker::Exact)
    }

    pub(super) fn return_overdue(&mut self) {
        let Some(max_wait) = self.max_wait() else { return };
        // `queued` has the times at which the executor got tasks without a slot. The oldest have got one by now.
        let without_slot = self.busy().saturating_sub(self.facts.slots);
        self.queued.drain(..self.queued.len().saturating_sub(without_slot));
        if self.free() > 0 {
            self.link.is_blocked = false;
        } else if self.link.is_blocked {
            self.return_line();
        } else {
            let is_overdue = |since: &Instant| self.facts.now.saturating_duration_since(*since) >= max_wait;
            let first_in_line = self.waiting.line.front().map(|(since, _)| since);
            if self.queued.front().is_some_and(is_overdue) || first_in_line.is_some_and(is_overdue) {
                self.link.is_blocked = true;
                self.actions.push_back(Action::Recall);
            }
        }
    }

    /// Returns the tasks that wait for a slot, except those that run from memory and so have no queue.
    fn return_line(&mut self) {
        let (staying, leaving) = std::mem::take(&mut self.waiting.line)
            .into_iter()
            .partition(|(_, task)| task.ticket().queue == NO_QUEUE);
        self.waiting.line = staying;
        let mut tasks: Vec<_> = leaving.into_iter().map(|(_, task)| task).collect();
        tasks.iter_mut().for_each(|task| self.shift(task, State::Settling));
        self.actions.extend((!tasks.is_empty()).then_some(Action::Return(tasks)));
    }
}
