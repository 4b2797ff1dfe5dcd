//! The state of the machine: it holds the tasks that have not started, and counts all by their [`State`].
//!
//! [`Machine::handle`] takes an input, and [`Machine::step`] runs each rule of `machine/` once. `dispatch.rs` defines the terms.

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
    /// The tasks of this connection, of earlier ones, and from the limit store.
    session: Tally,
    orphans: Tally,
    stored: Tally,
    queues: BTreeMap<QueueId, Queue>,
    link: Link,
    pace: Pace,
    /// Numbers consumers, and keeps the order of tasks with equal keys.
    last_consumer: u32,
    /// It starts in the middle, which leaves lower numbers for tasks that go first.
    serial: u64,
    random: u64,
    /// When the executor has last got or ended a task.
    progress: Instant,
    /// When it has got each of those that are ahead of its slots.
    ahead: VecDeque<Instant>,
    /// The same for all that have no slot yet, where their wait is limited.
    queued: VecDeque<Instant>,
    /// Until when the running task has the worker to itself.
    alone_until: Option<Instant>,
    /// Each first question to the judge moves this time on. While it is too far ahead, new tasks start without one.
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
/// A queue, a rank, and a serial number.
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
    /// The limit of each new subscription, and the last one of the session.
    opening: usize,
    limit: Option<(Prefetch, usize)>,
    channel: Channel,
    /// How many of its tasks the executor has settled.
    settled: usize,
    is_boosted: bool,
    is_blocked: bool,
    is_asking: bool,
    is_polling: bool,
    /// The last tasks that the worker has left to others while it stood back.
    passed: VecDeque<u64>,
    rotation: Rotation,
    store_is_due: bool,
    is_stores_turn: bool,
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

/// When the backlog of rate limits goes back to its queues.
#[derive(Default)]
struct Rotation {
    /// Since when the worker has had it.
    since: Option<Instant>,
    /// When a worker has last started. Nobody knows when it consumes, so the pauses double from then on.
    joined: Option<Instant>,
    /// Whether tasks have come that may join it.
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

    /// Begins a connection.
    pub(crate) fn connect(&mut self, rules: Rules) {
        self.orphans.merge(std::mem::take(&mut self.session));
        self.last_consumer += 1;
        self.link =
            Link { first_consumer: self.last_consumer, since: Some(self.facts.now), ..Link::default() };
        (self.rules, self.pace) = (rules, Pace::new(&self.facts));
        self.queues.clear();
        self.actions.clear();
    }

    /// Counts a delivery: from a queue, by its current consumer or not, or else from the limit store.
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
            let least = if has_claim { Duration::ZERO } else { TICK };
            now + (*eta - wall).to_std().unwrap_or_default().clamp(least, CLOCK_CHECK)
        });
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

    /// Whether a [`Report`] calls for a step at once. While short tasks flow, the next delivery is soon enough.
    pub(crate) fn awaits_reports(&self) -> bool {
        self.pace.ahead() < 2 * self.facts.slots
            || self.rules.is_disabled
            || self.rules.beyond_slots.is_some()
            || self.orphans.total() > 0
            || self.link.store_is_due
            || self.session.total() + self.stored.total() > self.session.with_executor()
    }

    /// Every change of a state before the executor goes through here.
    pub(crate) fn shift(&mut self, task: &mut T, state: State) {
        let before = *task.ticket();
        task.ticket_mut().state = state;
        self.count(&before, -1);
        self.count(task.ticket(), 1);
        self.exempt(task.queue(), isize::from(state.is_exempt()) - isize::from(before.state.is_exempt()));
        task.show(state);
    }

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

    fn exempt(&mut self, queue: &Arc<str>, change: isize) {
        if change != 0 && self.rules.broker != Broker::Credit {
            self.actions.push_back(Action::Exempt(queue.clone(), change));
        }
    }

    /// A time of up to a quarter more, which keeps workers from acting in step.
    fn jitter(&mut self, time: Duration) -> Duration {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        time + time * (self.random >> 56) as u32 / 1024
    }
}
