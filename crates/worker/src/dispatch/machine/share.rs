//! Leaves tasks that will not start soon to other workers. Standard delivery does none of this.
//!
//! Most brokers simply get their surplus back. RabbitMQ would deliver it again at once, and countdowns would lose their
//! order, so for these the worker *polls* the queue first. While messages wait there, no consumer is idle, and nothing is to
//! be gained. If a queue of RabbitMQ is empty and has another consumer, the worker *stands back*: it cancels its own until
//! a slot changes hands or the others have gone, and returns its tasks.
//!
//! The *line* is the tasks that wait for a slot. A task is *ahead* if the executor has it before a slot is free. The
//! worker is *paced* if it keeps no task that will not start soon. [`Broker::Credit`] is RabbitMQ. `credit.rs` explains
//! the fields of a [`Queue`]. Its `limit` is 0 while the worker stands back, and `has_passed` says that a task has
//! returned meanwhile. `has_news` says that it has delivered or lost its consumer since the last poll.

use std::time::Duration;

use celeriac_broker::QueueLoad;
use tokio::time::Instant;

use super::{Machine, TICK};
use crate::dispatch::credit::Queue;
use crate::dispatch::{Action, Broker, QueueId, State, Task};

/// The time between two polls of a queue: usually, after a change, and while it stays above [`LONG_QUEUE`] messages.
const POLL: Duration = Duration::from_millis(400);
const SOON: Duration = Duration::from_millis(4);
const SELDOM: Duration = Duration::from_secs(2);
const LONG_QUEUE: u64 = 1_000;
/// The pause after the broker has refused a poll.
const REFUSED: Duration = Duration::from_secs(20);
/// So long before its expiry, a task has to be with a worker.
const EXPIRING: Duration = Duration::from_secs(1);
/// The number of returned tasks that are remembered, to recognize them when they come back.
const REMEMBERED: usize = 64;

impl<T: Task> Machine<T> {
    fn has_waited(&self, since: Instant) -> bool {
        self.facts.now >= since + self.pace.max_wait()
    }

    /// Whether all slots have long tasks: the executor has neither got nor ended one since `progress`.
    pub(crate) fn is_stuck(&self) -> bool {
        self.free() == 0 && self.has_waited(self.progress)
    }

    /// Whether no slot is free, and the waiting tasks will not start soon.
    fn is_overdue(&self) -> bool {
        let mut oldest =
            self.waiting.line.front().into_iter().chain(self.first_due().map(|(_, first)| first));
        self.is_stuck() || (self.free() == 0 && oldest.any(|(since, _)| self.has_waited(*since)))
    }

    /// Takes tasks back from the executor when those before them have turned out to be long.
    pub(super) fn recall(&mut self) {
        // The executor keeps `depth().kept` tasks in any case. `self.ahead` has the times at which it got the others.
        let ahead = self
            .busy()
            .saturating_sub(self.facts.slots)
            .min(self.submitted().saturating_sub(self.depth().kept));
        self.ahead.drain(..self.ahead.len().saturating_sub(ahead));
        let is_late = self.ahead.front().is_some_and(|since| self.is_stuck() || self.has_waited(*since));
        // Tasks also come back when the executor stops asking for a higher prefetch count (its boost).
        let was_boosted = std::mem::replace(&mut self.link.is_boosted, self.facts.boost > 0);
        if is_late || self.is_stuck() {
            self.pace.stall(&self.facts); // resets the estimate of how many tasks can start soon
        }
        if is_late || (was_boosted && !self.link.is_boosted) {
            self.ahead.clear();
            self.actions.push_back(Action::Recall);
        }
    }

    /// Returns surplus tasks, and polls the queue whose turn it is. Returns when the next poll is due.
    pub(super) fn share(&mut self) -> Option<Instant> {
        if self.rules.is_standard() {
            return None;
        }
        // Recalled tasks are older than those in the line, and return together with them.
        let is_overdue =
            self.is_overdue() && !self.actions.iter().any(|action| matches!(action, Action::Recall));
        let is_rabbitmq = self.rules.broker == Broker::Credit;
        // Nothing returns if the deliveries may not be this worker's, or the broker could drop or at once redeliver
        // them.
        if !self.facts.has_claim || self.facts.counts_deliveries || self.rules.broker == Broker::ByQueue {
            return None;
        }
        if is_overdue && !is_rabbitmq {
            // The surplus is what counts against the prefetch limit and exceeds it, without tasks starting in a slot.
            let ahead = self.busy().saturating_sub(self.facts.slots);
            let held = self.session.counted() - self.session[State::Starting].saturating_sub(ahead);
            self.return_last(held.saturating_sub(self.limit()), None);
        }
        let (is_paced, is_stuck) = (is_overdue && self.is_paced(), self.is_stuck());
        let needs_poll = |queue: &Queue| {
            let may_stand_back = is_paced && is_stuck && queue.has_news && queue.rules.can_pause;
            // A poll decides whether to resume consuming, to stand back, or to return waiting tasks.
            if is_rabbitmq {
                queue.limit == 0 || may_stand_back || (is_overdue && queue.all[State::Ready] > 0)
            } else {
                is_paced && queue.all[State::Due] > 0
            }
        };
        // A queue is not polled while its consumer is being renewed, or if it must always keep that consumer.
        let open =
            self.queues.iter().filter(|(_, queue)| !queue.is_changing && !queue.rules.keeps_consumer());
        let times = open.filter(|(_, queue)| needs_poll(queue)).map(|(id, queue)| (queue.poll_at, *id));
        let (at, id) = times.min().filter(|_| !self.link.is_polling)?;
        if at > Some(self.facts.now) {
            return at;
        }
        self.link.is_polling = true;
        self.actions.push_back(Action::Poll(id));
        None
    }

    /// For how much longer a task can be in its queue. RabbitMQ drops one that expires there, and stores no result.
    fn time_to_live(&self, task: &T) -> Option<Duration> {
        let left = task.expires().filter(|_| self.rules.broker == Broker::Credit)? - self.facts.wall;
        Some(left.to_std().unwrap_or_default().saturating_sub(EXPIRING))
    }

    /// Whether a task may return to its queue, which must be `from` if that is given. A queue that is not consumed may be
    /// gone. A quorum queue counts each return, so a task has one at most.
    fn may_leave(&self, task: &T, from: Option<QueueId>) -> bool {
        let (ticket, is_expiring) = (task.ticket(), self.time_to_live(task) == Some(Duration::ZERO));
        let Some(queue) = self.queues.get(&ticket.queue) else { return false };
        let is_doubtful = match (self.rules.broker, queue.rules) {
            // A RabbitMQ policy may have given a countdown's message a time to live that is over by now.
            (Broker::Credit, _) if ticket.was_scheduled => true,
            // The broker may drop a task for a second return, or if the queue `drops` by age, length or few returns.
            (Broker::Credit, rules) => rules.counts_deliveries && (ticket.is_redelivered || rules.drops),
            (_, rules) => rules.counts_deliveries,
        };
        // A task that `has_turn` has already waited for its limit, and would have to do so again.
        from.is_none_or(|id| id == ticket.queue)
            && !(ticket.has_turn || is_doubtful || is_expiring || self.would_starve(task))
    }

    /// Whether a task that was returned before must stay. It has found no idle worker, and each time it left, the tasks
    /// of another queue or those that wait for a rate limit would pass it.
    fn would_starve(&self, task: &T) -> bool {
        let competes = |(id, queue): (&QueueId, &Queue)| {
            *id != task.ticket().queue && queue.messages > 0 && queue.all[State::Ready] > 0
        };
        self.link.passed.contains(&task.fingerprint())
            && (self.queues.iter().any(competes) || self.session[State::Backlogged] > 0)
    }

    /// Prepares the return of a task. The worker consumes again before it expires, in case nobody else takes it.
    fn let_go(&mut self, (_, mut task): (Instant, T)) -> T {
        let deadline = self.time_to_live(&task).and_then(|left| self.facts.now.checked_add(left));
        if let Some(queue) = self.queues.get_mut(&task.ticket().queue) {
            (queue.resume_at, queue.has_passed) = (deadline.into_iter().chain(queue.resume_at).min(), true);
            if queue.limit == 0 && self.rules.broker == Broker::Credit {
                self.link.passed.push_front(task.fingerprint());
                self.link.passed.truncate(REMEMBERED);
            }
        }
        self.shift(&mut task, State::Settling);
        task
    }

    /// Returns the last tasks of the line that may leave, and says how many.
    fn return_last(&mut self, most: usize, from: Option<QueueId>) -> usize {
        let mut tasks = Vec::new();
        for place in (0..self.waiting.line.len()).rev() {
            if tasks.len() < most && self.may_leave(&self.waiting.line[place].1, from) {
                tasks.extend(self.waiting.line.remove(place).map(|task| self.let_go(task)));
            }
        }
        tasks.reverse();
        let count = tasks.len();
        self.actions.extend((count > 0).then_some(Action::Return(tasks)));
        count
    }

    /// Removes the first due countdown of this queue that may leave, to return it.
    fn take_due(&mut self, id: QueueId) -> Option<T> {
        // The keys are (queue, rank, arrival), so this range is one queue's.
        let mut due = self.waiting.due.range((id, 0, 0)..(id + 1, 0, 0)).take_while(|_| self.is_paced());
        let key = *due.find(|(_, (_, task))| self.may_leave(task, None))?.0;
        self.waiting.due.remove(&key).map(|task| self.let_go(task))
    }

    /// Notes the answer to a poll, acts on it, and plans the next one. `load` is `None` if the broker has refused it.
    pub(super) fn polled(&mut self, id: QueueId, load: Option<QueueLoad>) {
        self.link.is_polling = false;
        let Some(queue) = self.queues.get_mut(&id).filter(|queue| !queue.is_changing) else { return };
        let QueueLoad { messages, consumers } = load.unwrap_or_default();
        // The queue is long, and has shrunk by an eighth at most.
        let is_steady = messages >= LONG_QUEUE.max(queue.messages - queue.messages / 8) && queue.limit > 0;
        (queue.messages, queue.has_others) = (messages, consumers > queue.own_consumers());
        queue.has_news = false;
        // The worker resumes if nobody else consumes. The other consumers of a quorum queue may all be cancelled ones,
        // which shows in messages that nobody takes.
        let is_neglected = messages > 0 && !queue.has_passed && queue.all[State::Ready] == 0;
        if !queue.has_others || (is_neglected && queue.rules.counts_deliveries) {
            queue.resume_at = Some(self.facts.now);
        }
        let usual = match load {
            None => REFUSED,
            Some(_) if is_steady => SELDOM,
            // Workers that have all stood back at once find no others. After a short pause they would do so again.
            Some(_) if !queue.has_others || queue.pause.is_zero() => POLL,
            Some(_) => POLL.min(queue.pause * 2),
        };
        let pause = load.filter(|_| self.is_overdue()).and_then(|_| self.pass_on(id)).unwrap_or(usual);
        let at = self.facts.now + self.jitter(pause);
        self.queues.entry(id).and_modify(|queue| (queue.pause, queue.poll_at) = (pause, Some(at)));
    }

    /// Stands back or returns tasks, if the last poll shows that others want them. Returns the time until the next poll, if
    /// that is shorter than usual.
    fn pass_on(&mut self, id: QueueId) -> Option<Duration> {
        let Queue { rules, limit, messages, has_others, .. } = *self.queues.get(&id)?;
        if self.rules.broker != Broker::Credit {
            let tasks = (messages == 0).then(|| std::iter::from_fn(|| self.take_due(id)).collect());
            self.actions.extend(tasks.map(Action::Return));
            return None;
        }
        // Others want tasks if they consume an empty queue, and the worker awaits no redelivery of a task from an
        // earlier connection. The worker is slow if it expects no task to start soon.
        let (is_wanted, is_slow) =
            (has_others && messages == 0 && self.awaited() == 0, self.pace.ahead() == 0);
        let movable = || self.waiting.line.iter().filter(|(_, task)| self.may_leave(task, Some(id)));
        let is_late = is_slow || movable().any(|(since, _)| self.has_waited(*since));
        if is_wanted && is_late && limit > 0 && rules.can_pause {
            self.renew(id, 0); // stands back: a limit of 0 cancels the consumer
            self.queues.get_mut(&id)?.has_news = true;
            return Some(SOON);
        }

        // Long tasks beyond the limit and the wanted prefetch count (`window`) return even if no other worker is idle.
        let has_surplus =
            is_slow && movable().count() > limit.max(self.window().unwrap_or(self.facts.slots + 1));
        let may_return = !rules.counts_deliveries && (is_wanted || has_surplus);
        let returned = if may_return { self.return_last(usize::MAX, Some(id)) } else { 0 };
        if is_wanted && limit == 0 && self.return_first(id) {
            return Some(SOON);
        }
        // If several return, the worker's own consumer may get some again although another is idle, so it polls again
        // soon.
        (returned > 1).then_some(TICK)
    }

    /// Returns the first task of this queue that may leave, and says whether there was one. The tasks of a quorum queue
    /// go one at a time, so that at most one finds no consumer.
    fn return_first(&mut self, id: QueueId) -> bool {
        let place = self.waiting.line.iter().position(|(_, task)| self.may_leave(task, Some(id)));
        let Some(task) = place.and_then(|place| self.waiting.line.remove(place)) else { return false };
        let task = self.let_go(task);
        self.actions.push_back(Action::Return(vec![task]));
        true
    }

    /// Forgets a queue that is no longer consumed, and leaves its waiting tasks to other consumers where that is safe.
    pub(super) fn unsubscribed(&mut self, id: QueueId) {
        let is_plain = |queue: &Queue| queue.rules.can_pause && !queue.rules.counts_deliveries;
        if self.is_paced() && self.queues.get(&id).is_some_and(is_plain) {
            self.return_last(usize::MAX, Some(id));
        }
        self.queues.remove(&id);
        self.return_backlog();
    }
}
