//! Decides which child runs which job, and when something has to be checked. It does no I/O and reads no clock: events and
//! the time go in, [`Action`]s come out, and the driver carries them out.
//!
//! A *job* is a request as a child gets it, a *token* is its number, and an *answer* is the child's report of its end.
//! A *packet* is the jobs that are sent to a child in one message.
//!
//! - An idle child gets the job that has waited longest.
//! - With adaptive delivery, jobs of tasks that were measured short are sent ahead, so that a child always has something
//!   to do, but no more than it is expected to finish within [`LOOKAHEAD`].
//! - A child that has not answered for that long runs a long job. The jobs behind it are taken back, and other children
//!   run them.
//! - A pool of one process keeps the order, so its child has one packet at a time. Otherwise it could read the second
//!   while the first is taken back.
//! - The *shared* pools `threads`, `asyncio`, `gevent` and `eventlet` have one child, which gets all jobs that may run.
//!
//! | file | owns |
//! |---|---|
//! | `jobs` | the jobs that have not ended, and the order in which they wait |
//! | `children` | which children there are, and how many there should be |
//! | `child_queue` | the jobs that one child has, and how far it is |
//! | `startup` | how long a child may take to start, and when the next one may be started |
//! | `task_durations` | how long tasks take |

mod action;
mod child_queue;
mod children;
mod jobs;
mod startup;
mod task_durations;
#[cfg(test)]
mod tests;
mod timers;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub(super) use self::action::{Action, Ended};
use self::child_queue::LOOKAHEAD;
use self::children::Children;
use self::jobs::Jobs;
use self::task_durations::TaskDurations;
use self::timers::{Timer, Timers};
use super::job::{ChildId, Interrupt, Job, Token};
use super::kind::Kind;

/// The most jobs in one packet. Once a child has taken a packet, only the child can give its jobs back.
const MAX_PACKET: usize = 16;

pub(super) struct Scheduler {
    kind: Kind,
    jobs: Jobs,
    pub children: Children,
    timers: Timers,
    durations: TaskDurations,
    /// Whether a child may have several jobs. It answers them together, so a kill repeats them all.
    pub sends_ahead: bool,
    /// Whether the pool enforces these time limits. `threads` cannot, since a thread cannot be stopped (`ends_tasks`).
    pub has_soft_limits: bool,
    pub has_hard_limits: bool,
}

impl Scheduler {
    /// For `limit` jobs at once; a child has `startup_timeout` to start.
    pub(super) fn new(kind: Kind, limit: usize, startup_timeout: Duration, now: Instant) -> Self {
        Scheduler {
            kind,
            jobs: Jobs::default(),
            children: Children::new(kind, limit, startup_timeout, now),
            timers: Timers::new(),
            durations: TaskDurations::default(),
            sends_ahead: true,
            has_soft_limits: kind.ends_tasks(),
            has_hard_limits: kind.ends_tasks(),
        }
    }

    pub(super) fn submit(&mut self, token: Token, mut job: Job) {
        job.soft_limit.take_if(|_| !self.has_soft_limits);
        job.hard_limit.take_if(|_| !self.has_hard_limits);
        self.jobs.submit(token, job);
    }

    /// Whether the pool has one process that runs jobs in order, and so may have only one packet at a time.
    pub(super) fn keeps_order(&self) -> bool {
        !self.kind.is_shared() && self.children.limit() == 1
    }

    /// Whether this job may wait for its early acknowledgement before it starts. A short job in a burst may not, since
    /// that costs a round trip to the child.
    pub(super) fn may_await_ack(&self, id: ChildId, token: Token) -> bool {
        self.children.get(id).is_some_and(|child| child.may_await_ack == Some(token))
    }

    pub(super) fn forked(&mut self, id: ChildId, now: Instant) {
        self.children.forked(id, &mut self.timers, now);
    }

    pub(super) fn discard_waiting(&mut self) -> Vec<Token> {
        self.jobs.discard_waiting()
    }

    /// The jobs that a child has and has not answered.
    pub(super) fn assigned(&self, id: ChildId) -> impl Iterator<Item = Token> {
        self.children.get(id).into_iter().flat_map(|child| child.jobs.iter().copied())
    }

    pub(super) fn child_of(&self, token: Token) -> Option<ChildId> {
        self.jobs.child_of(token)
    }

    /// A job has ended after `run`, or is not to run. Returns false if the child does not have it.
    pub(super) fn finished(
        &mut self,
        id: ChildId,
        token: Token,
        run: Option<Duration>,
        now: Instant,
    ) -> bool {
        let Some(child) = self.children.get_mut(id) else { return false };
        if !child.remove(token, &mut self.jobs, &mut self.timers) {
            return false;
        }
        let Some(job) = self.jobs.remove(token) else { return false };
        if let Some(run) = run {
            child.answered(token, now);
            child.schedule_check(id, &mut self.timers);
            self.durations.record(&job.name, run);
        }
        true
    }

    /// Jobs that a child has not started wait again, before all others.
    pub(super) fn requeue(&mut self, id: ChildId, tokens: &[Token]) {
        let Some(child) = self.children.get_mut(id) else { return };
        for token in tokens.iter().rev() {
            if child.remove(*token, &mut self.jobs, &mut self.timers) {
                self.jobs.wait_first(*token);
            }
        }
    }

    /// The socket of a child is full: these jobs wait again, and the child gets nothing for a moment.
    pub(super) fn socket_is_full(&mut self, id: ChildId, tokens: &[Token], now: Instant) {
        self.requeue(id, tokens);
        if let Some(child) = self.children.get_mut(id) {
            child.is_blocked = true;
            self.timers.insert((now + LOOKAHEAD, Timer::Unblock(id)));
        }
    }

    /// Asks for [`Action::Interrupt`] at this time, if a child has the job by then.
    pub(super) fn interrupt_at(&mut self, token: Token, interrupt: Interrupt, at: Instant) {
        if let Some(assignment) = self.jobs.get_mut(token) {
            assignment.interrupt_at(token, interrupt, at, &mut self.timers);
        }
    }

    /// The page of a child shows the job that runs, and how many it has begun. Returns the jobs that were not known to have
    /// started.
    pub(super) fn progressed(
        &mut self,
        id: ChildId,
        running: Option<Token>,
        begun: u64,
        now: Instant,
    ) -> Vec<Token> {
        let Some(child) = self.children.get_mut(id) else { return Vec::new() };
        let progress = child.progressed(running, begun, now);
        child.schedule_check(id, &mut self.timers);
        self.requeue(id, &progress.reclaimed); // the child is certain not to run these
        progress.started
    }

    /// Begins to take back the jobs behind the one that a child runs. Returns the first of them, if there are any.
    pub(super) fn recall(&mut self, id: ChildId, now: Instant) -> Option<Token> {
        let child = self.children.get_mut(id)?;
        let first = child.recall(now)?;
        child.schedule_check(id, &mut self.timers);
        Some(first)
    }

    /// A child has given these jobs back, as it was asked to.
    pub(super) fn returned(&mut self, id: ChildId, tokens: &[Token]) {
        if let Some(child) = self.children.get_mut(id) {
            child.recall_is_over();
        }
        self.requeue(id, tokens);
    }

    /// A child says that it exits. It has not started any job that it has not answered.
    pub(super) fn says_goodbye(&mut self, id: ChildId) {
        self.children.says_goodbye(id);
        let rest: Vec<_> = self.assigned(id).collect();
        self.requeue(id, &rest);
    }

    /// Gives a child no more jobs, and asks for [`Action::Kill`] if it still lives at this time.
    pub(super) fn kill_at(&mut self, id: ChildId, at: Instant) {
        self.children.retire(id);
        self.timers.insert((at, Timer::Kill(id)));
    }

    /// A child has ended while it ran the jobs `running`. `begun` counts all jobs that it has ever begun, as its page
    /// shows. Returns the unanswered jobs that it had begun. The others wait again.
    pub(super) fn ended(&mut self, id: ChildId, running: &[Token], begun: u64, now: Instant) -> Ended {
        let Some(mut child) = self.children.remove(id, begun, now) else { return Ended::default() };
        let begun = child.begun_since_last_answer(begun);
        let assigned: Vec<_> = child.jobs.iter().copied().enumerate().collect();
        let mut ended = Ended::default();
        for (position, token) in assigned.into_iter().rev() {
            child.remove(token, &mut self.jobs, &mut self.timers);
            // A job that was begun and no longer ran has ended, but its answer has died with the child.
            let list = match (running.contains(&token), position < begun) {
                (true, _) => &mut ended.lost,
                (false, true) => &mut ended.unreported,
                (false, false) => {
                    self.jobs.wait_first(token);
                    continue;
                }
            };
            list.push(token);
            self.jobs.remove(token);
        }
        ended
    }

    /// When [`turn`](Scheduler::turn) has to be called at the latest, after `now`.
    pub(super) fn next(&self, now: Instant) -> Option<Instant> {
        let timer = self.timers.first().map(|(at, _)| *at);
        timer.into_iter().chain(self.children.next_start(now)).min()
    }

    /// Handles the due timers, starts or retires children, and assigns waiting jobs.
    pub(super) fn turn(&mut self, now: Instant) -> Vec<Action> {
        let mut actions = Vec::new();
        while self.timers.first().is_some_and(|(at, _)| *at <= now) {
            let timer = self.timers.pop_first();
            actions.extend(timer.and_then(|(_, timer)| self.due(timer, now)));
        }
        self.children.balance(now, &mut actions);
        self.assign(now, &mut actions);
        actions
    }

    fn due(&mut self, timer: Timer, now: Instant) -> Option<Action> {
        match timer {
            Timer::CheckProgress(id) => {
                let child = self.children.get_mut(id)?;
                child.is_check_due(id, &mut self.timers, now).then_some(Action::CheckProgress(id))
            }
            Timer::Interrupt(token, interrupt) => {
                Some(Action::Interrupt(self.jobs.child_of(token)?, token, interrupt))
            }
            Timer::Unblock(id) => {
                self.children.get_mut(id)?.is_blocked = false;
                None
            }
            Timer::Kill(id) => self.children.get(id).map(|_| Action::Kill(id)),
            Timer::CheckStartup(id) => self.children.check_startup(id, &mut self.timers, now),
        }
    }

    fn assign(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let mut packets: BTreeMap<ChildId, Vec<Token>> = BTreeMap::new();
        let keeps_order = self.keeps_order();
        while let Some((token, assignment)) = self.jobs.first_waiting() {
            // Only a job with an expected short run time may be sent ahead, behind other jobs.
            let expected = self.durations.expected_if_short(&assignment.job.name);
            let Some((id, child)) = self.children.least_loaded(expected.filter(|_| self.sends_ahead)) else {
                break;
            };
            // The only child still has the packet of an earlier turn.
            if keeps_order && !child.jobs.is_empty() && packets.is_empty() {
                break;
            }
            (assignment.child, assignment.expected) = (Some(id), expected);
            child.push(token, expected, now);
            child.schedule_check(id, &mut self.timers);
            let (soft, hard) = (assignment.job.soft_limit, assignment.job.hard_limit);
            for (limit, interrupt) in [(soft, Interrupt::SoftLimit), (hard, Interrupt::HardLimit)] {
                if let Some(at) = limit.and_then(|limit| now.checked_add(limit)) {
                    assignment.interrupt_at(token, interrupt, at, &mut self.timers);
                }
            }
            self.jobs.remove_first_waiting();
            let packet = packets.entry(id).or_default();
            packet.push(token);
            if (keeps_order || self.kind.is_shared()) && packet.len() == MAX_PACKET {
                break; // a later turn knows whether the child has room for more
            }
        }
        for (id, tokens) in packets {
            actions.extend(tokens.chunks(MAX_PACKET).map(|packet| Action::Send(id, packet.to_vec())));
        }
    }
}
