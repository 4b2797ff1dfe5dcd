//! The state of the dispatch machine: it holds the tasks that have not started, and counts all by their [`State`].
//!
//! [`Machine::handle`] takes an input, and [`Machine::step`] runs each rule of `machine/` once.
//!
//! An *orphan* is a task of an earlier connection. The *line* is the tasks that wait for a slot, in order. A task is
//! *ahead* if the executor has it before a slot is free. An *exempt* task does not count against the prefetch count.

mod fetch;
mod invariants;
mod overdue;
mod refill;
mod share;
mod start;
mod throttle;
mod wait;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Prefetch, SharedPrefetch};
use chrono::{DateTime, Utc};
use tokio::time::Instant;

use super::credit::Queue;
use super::interface::{Action, Broker, Facts, Input, Rules, Task};
use super::pace::Pace;
use super::rate_limiter::RateLimiter;
use super::state::{QueueId, Report, State, Tally, Ticket};

/// The longest time between two steps while the worker has tasks that are due.
const TICK: Duration = Duration::from_millis(100);
/// The longest wait for an ETA before the wall clock is read again: it may be set.
const CLOCK_CHECK: Duration = Duration::from_secs(60);

/// The state machine. It outlives connections, as running tasks and rate limits do.
pub(crate) struct Machine<T: Task> {
    pub facts: Facts,
    pub actions: VecDeque<Action<T>>,
    rules: Rules,
    waiting: Waiting<T>,
    throttled: RateLimiter<T>,
    /// The counts by state of the tasks of this connection, of earlier ones, and from the limit store.
    session: Tally,
    orphans: Tally,
    stored: Tally,
    queues: BTreeMap<QueueId, Queue>,
    link: Link,
    /// Estimates how many tasks can start soon.
    pace: Pace,
    /// The number of the newest consumer. A ticket has that of its own: below a `first_consumer`, the ticket is from
    /// an earlier connection (`Link`) or session (`Channel`).
    last_consumer: u32,
    /// Keeps the order of tasks with equal keys. It starts in the middle, so tasks that go first can get lower numbers.
    serial: u64,
    random: u64,
    /// When the executor has last got or ended a task.
    progress: Instant,
    /// When the executor got each task that is ahead and may be recalled.
    ahead: VecDeque<Instant>,
    /// The same for all its tasks without a slot. Only `overdue.rs` needs that, if there is a visibility timeout.
    queued: VecDeque<Instant>,
    /// Until when no other task starts, because the running one is suspected of killing workers.
    alone_until: Option<Instant>,
    /// Limits the rate of questions to the judge. Each first question moves this time on. While it is too far in the
    /// future, redelivered tasks start without a question.
    asked_until: Instant,
}

/// The tasks that wait, each with the time since when.
struct Waiting<T: Task> {
    checking: Option<Check<T>>,
    /// Those from the limit store. They hold a permit, and so go first.
    admitted: VecDeque<T>,
    line: VecDeque<(Instant, T)>,
    /// The countdowns whose ETA has come, in adaptive delivery.
    due: BTreeMap<DueKey, (Instant, T)>,
    /// Those that another worker may run, each with the time of the next question to the judge, and whether that is the first.
    elsewhere: VecDeque<(Instant, bool, T)>,
    scheduled: Schedule<T>,
    /// The countdowns above `worker_eta_task_limit`. Only the broker has their messages.
    parked: Schedule<(Arc<str>, T::Parked)>,
}

type Schedule<T> = BTreeMap<(DateTime<Utc>, u64), T>;
/// A queue, a rank (the priority, lowest first), and a serial number.
type DueKey = (QueueId, u8, u64);

/// The task about which the judge is asked.
struct Check<T> {
    task: T,
    since: Instant,
    is_asked: bool,
    is_first: bool,
    /// Until when later tasks wait behind it.
    holds_until: Instant,
}

/// What ends with a connection.
#[derive(Default)]
struct Link {
    first_consumer: u32,
    since: Option<Instant>,
    /// The prefetch limit of each new subscription.
    opening: usize,
    /// The values of the last [`Action::Limit`].
    limit: Option<(Prefetch, usize)>,
    channel: Channel,
    /// How many of its tasks the executor has settled.
    settled: usize,
    /// Whether the executor asked for a higher prefetch count at the last step.
    is_boosted: bool,
    /// Whether the worker fetches nothing, because its tasks have waited beyond the visibility timeout.
    is_blocked: bool,
    /// Whether an [`Action::Ask`], and whether an [`Action::Poll`], has no answer yet.
    is_asking: bool,
    is_polling: bool,
    /// The fingerprints of the last tasks that the worker has left to others while it had no consumer.
    passed: VecDeque<u64>,
    rotation: Rotation,
    /// Whether the limit store has a task that may start, and whether the store is next for a slot, not the queues.
    store_is_due: bool,
    is_stores_turn: bool,
    /// Whether the line is next for a slot, not the due countdowns.
    is_lines_turn: bool,
}

/// The session that delivers tasks.
#[derive(Default)]
struct Channel {
    sharing: SharedPrefetch,
    first_consumer: u32,
    /// The tasks that its consumers have delivered.
    tasks: Tally,
}

/// Times the return of the *backlog* to its queues: the tasks that wait for a rate limit beyond the prefetch count.
#[derive(Default)]
struct Rotation {
    /// Since when the worker has had a backlog without returning any of it.
    since: Option<Instant>,
    /// When another worker last started. Nobody knows when that begins to consume, so the pauses between returns double
    /// from then on.
    joined: Option<Instant>,
    /// Whether tasks have come that may join the backlog.
    has_news: bool,
}

impl<T: Task> Default for Waiting<T> {
    fn default() -> Self {
        let (checking, admitted, line, due, elsewhere, scheduled, parked) = Default::default();
        Waiting { checking, admitted, line, due, elsewhere, scheduled, parked }
    }
}

impl<T: Task> Machine<T> {
    pub(crate) fn new(facts: Facts, seed: u64) -> Self {
        let (actions, rules, waiting, throttled, queues, link, ahead) = Default::default();
        let [session, orphans, stored] = Default::default();
        Machine {
            facts,
            actions,
            rules,
            waiting,
            throttled,
            session,
            orphans,
            stored,
            queues,
            link,
            pace: Pace::new(&facts),
            last_consumer: 0,
            serial: 1 << 63,
            random: seed,
            progress: facts.now,
            ahead,
            queued: VecDeque::new(),
            alone_until: None,
            asked_until: facts.now,
        }
    }

    pub(crate) fn connect(&mut self, rules: Rules) {
        self.orphans.merge(std::mem::take(&mut self.session));
        self.last_consumer += 1;
        self.link =
            Link { first_consumer: self.last_consumer, since: Some(self.facts.now), ..Link::default() };
        (self.rules, self.pace) = (rules, Pace::new(&self.facts));
        self.queues.clear();
        self.actions.clear();
    }

    /// Counts a delivery, and returns its ticket. `from` is its queue and whether that queue's current consumer has
    /// delivered it, or `None` for the limit store. A task that `has_turn` has waited for its limits already.
    pub(crate) fn deliver(&mut self, from: Option<(QueueId, bool)>) -> Ticket {
        let mut ticket = Ticket { has_turn: from.is_none(), ..Ticket::default() };
        if let Some((id, is_current)) = from {
            (ticket.queue, ticket.consumer) = (id, self.link.first_consumer);
            if let Some(queue) = self.queues.get_mut(&id) {
                ticket.consumer =
                    ticket.consumer.max(if is_current { queue.consumer } else { queue.previous });
                (queue.delivered, queue.has_news) = (Some(self.facts.now), true);
            }
        }
        self.count(&ticket, 1);
        ticket
    }

    pub(crate) fn handle(&mut self, input: Input<T>) {
        match input {
            Input::Opened(sharing) => {
                let first_consumer = self.last_consumer + 1;
                self.link.channel = Channel { sharing, first_consumer, tasks: Tally::default() };
            }
            Input::Subscribed(id, mut rules) => {
                self.last_consumer += 1;
                let queue = self.queues.entry(id).or_default();
                queue.renew(self.last_consumer, self.link.opening);
                rules.counts_deliveries |= queue.rules.counts_deliveries;
                (queue.rules, queue.acks_late) = (rules, self.rules.acks_late);
            }
            Input::Unsubscribed(id) => self.unsubscribed(id),
            Input::Received(task, eta) => self.receive(task, eta),
            Input::Repeated => self.pace.note_repeat(self.facts.now),
            Input::Left(report) => self.left(report),
            Input::RateChanged(name, Some(rate)) => self.throttled.change(&name, &rate, self.facts.now),
            Input::RateChanged(name, None) => self.lift_rate(&name),
            Input::Joined => self.link.rotation.joined = Some(self.facts.now),
            Input::StoreIsDue(is_due) => self.link.store_is_due = is_due,
            Input::StoreHadTurn => self.link.is_stores_turn = false,
            Input::Judged(fate) => self.judged(fate),
            // With `true`, each goes to the front of the line, so the reverse keeps their order.
            Input::Recalled(tasks) => tasks.into_iter().rev().for_each(|task| self.line_up(task, true)),
            Input::Polled(id, load) => self.polled(id, load),
            Input::Fetched(id, has_more) => self.fetched(id, has_more),
            Input::Renewed(id) => _ = self.queues.entry(id).and_modify(|queue| queue.is_changing = false),
            Input::CountsDeliveries(id) => {
                self.queues.entry(id).and_modify(|queue| queue.rules.counts_deliveries = true);
            }
        }
    }

    /// Decides what to do now, and returns when the next step is due without an input.
    pub(crate) fn step(&mut self) -> Option<Instant> {
        let Facts { now, wall, has_claim, .. } = self.facts;
        self.pace.update(&self.facts);
        self.release_due();
        self.recall();
        self.return_overdue();
        self.start();
        self.pass_backlog();
        self.fetch();
        let refill = self.refill();
        let poll = self.share();
        if cfg!(debug_assertions) {
            self.assert_invariants();
        }
        let Waiting { scheduled, parked, .. } = &self.waiting;
        let eta = scheduled.keys().take(1).chain(parked.keys().take(1)).min().map(|(eta, _)| {
            // Due countdowns wait until the broker has confirmed that they are still this worker's (`has_claim`).
            let least = if has_claim { Duration::ZERO } else { TICK };
            now + (*eta - wall).to_std().unwrap_or_default().clamp(least, CLOCK_CHECK)
        });
        // `is_held_back`: no task may start while too many writes wait for their servers.
        let tick =
            (!self.is_idle() || self.facts.is_held_back || self.pace.is_active()).then_some(now + TICK);
        [eta, self.throttled.next_turn().filter(|_| self.room_for_turns() > 0), refill, poll, tick]
            .into_iter()
            .flatten()
            .min()
    }

    /// Whether the worker has no tasks, or only those that wait for their ETA.
    pub(crate) fn is_idle(&self) -> bool {
        self.session.total() + self.orphans.total() + self.stored.total() == self.session[State::Scheduled]
    }

    /// Whether the [`Report`] of a task's settlement or end calls for a step at once. The next delivery is soon enough
    /// only while many short tasks flow, and no waiting task or limit depends on the exact number of free slots.
    pub(crate) fn awaits_reports(&self) -> bool {
        // `pace.ahead()` is the number of tasks that can start soon. It is high only while tasks are short.
        self.pace.ahead() < 2 * self.facts.slots
            // These two limit the waiting tasks: `worker_disable_prefetch`, and the cap of some pools.
            || self.rules.is_disabled
            || self.rules.beyond_slots.is_some()
            || self.orphans.total() > 0
            || self.link.store_is_due
            || self.session.total() + self.stored.total() > self.session.with_executor()
    }

    /// Moves a task to another state, and updates the counts. All changes before the executor has the task use this.
    pub(crate) fn shift(&mut self, task: &mut T, state: State) {
        let before = *task.ticket();
        task.ticket_mut().state = state;
        self.count(&before, -1);
        self.count(task.ticket(), 1);
        self.exempt(task.queue(), isize::from(state.is_exempt()) - isize::from(before.state.is_exempt()));
        task.show(state);
    }

    /// Counts that a task has left the state of its ticket, for the state `next` or for good.
    fn left(&mut self, Report { ticket, next, queue }: Report) {
        let is_of_session = ticket.consumer >= self.link.first_consumer;
        self.count(&ticket, -1);
        self.link.settled += usize::from(next.is_some() && is_of_session);
        if let Some(state) = next {
            self.count(&Ticket { state, ..ticket }, 1);
        }
        if ticket.state.is_with_executor() && next != Some(State::Acknowledged) {
            self.progress = self.facts.now;
        }
        // A task in `Writing` has ended, and is exempt until its result and its messages are written.
        if let Some(queue) = queue.filter(|_| is_of_session) {
            let change =
                isize::from(next == Some(State::Writing)) - isize::from(ticket.state == State::Writing);
            self.exempt(&queue, change);
        }
    }

    fn count(&mut self, ticket: &Ticket, change: isize) {
        if ticket.is_from_store() {
            self.stored.add(ticket.state, change);
        } else if ticket.consumer < self.link.first_consumer {
            self.orphans.add(ticket.state, change);
        } else {
            self.session.add(ticket.state, change);
            if ticket.consumer >= self.link.channel.first_consumer {
                self.link.channel.tasks.add(ticket.state, change);
            }
            self.queues.entry(ticket.queue).and_modify(|queue| queue.add(ticket, change));
        }
    }

    /// Tells the broker of a change in a queue's exempt deliveries. RabbitMQ (`Credit`) has no such notion.
    fn exempt(&mut self, queue: &Arc<str>, change: isize) {
        if change != 0 && self.rules.broker != Broker::Credit {
            self.actions.push_back(Action::Exempt(queue.clone(), change));
        }
    }

    /// A time of up to a quarter more, which keeps workers from acting in step.
    fn jitter(&mut self, time: Duration) -> Duration {
        // A linear congruential generator. Its top byte, divided by 1024, is below a quarter.
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        time + time * (self.random >> 56) as u32 / 1024
    }
}
