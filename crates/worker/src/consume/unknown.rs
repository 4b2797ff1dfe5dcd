//! Lets tasks that this worker does not know wait for one that does (`celeriac_wait_for_unknown`).
//!
//! The worker holds such a task for a pause, *outside* the prefetch count of the dispatch machine. Then it requeues
//! the message, so that any worker can get it, also one of Celery. It sends no copy, because a copy could run beside
//! its original, could push another task out of a full queue, and needs the permission to publish.

mod task;

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Session;
use celeriac_broker::backoff::random;
use tokio::time::Instant;

pub(super) use self::task::Unknown;
use super::receive::Receiver;
use crate::dispatch::Machine;
use crate::request::Request;
use crate::shared::Consumer;

/// On average, a pause is a quarter of the wait so far, within these limits.
const PAUSES: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(20));
/// A pause lasts at least this long for each held task, so that a worker returns about ten a second.
const PACE: Duration = Duration::from_millis(100);
/// The least time between two rounds, in each of which the worker puts back all tasks that are due.
const ROUND: Duration = Duration::from_secs(1);
/// For how long the worker takes no messages after a round, so that other workers get them.
const STAND_BACK: Duration = Duration::from_millis(50);
/// The most bytes of bodies that wait here. Beyond these and `worker_eta_task_limit`, a task fails at once.
const MAX_BYTES: usize = 256 << 20;
/// The most tasks whose first delivery is remembered.
const MAX_SEEN: usize = 100_000;
/// The most task names that are logged, and the most characters of one.
const MAX_NAMES: usize = 100;
const MAX_NAME: usize = 200;

type Tasks = Machine<Box<Request>>;

/// The unknown tasks of one connection. Those that are dropped return to their queues as they came.
pub(super) struct UnknownTasks {
    consumer: Arc<Consumer>,
    /// The held tasks, by the end of their pause and a serial number.
    pausing: BTreeMap<(Instant, u64), Unknown>,
    serial: u64,
    bytes: usize,
    /// When the worker last put tasks back.
    round: Option<Instant>,
    stands_back: bool,
    seen: Seen,
    logged: HashSet<String>,
}

/// When each task first came here, by a hash of its id and retries. Some brokers cannot carry that time in a header.
#[derive(Default)]
struct Seen {
    since: HashMap<u64, Instant>,
    order: VecDeque<u64>,
}

impl UnknownTasks {
    pub(super) fn new(consumer: &Arc<Consumer>) -> Self {
        UnknownTasks {
            consumer: consumer.clone(),
            pausing: BTreeMap::new(),
            serial: 0,
            bytes: 0,
            round: None,
            stands_back: false,
            seen: Seen::default(),
            logged: HashSet::new(),
        }
    }

    /// Starts a task's pause. It fails the task instead if its wait is over, or too many wait.
    pub(super) fn hold(&mut self, mut task: Unknown, machine: &mut Tasks, receiver: &mut Receiver) {
        // `has_waited` records the wait before this delivery, from which `left` computes the rest of the wait.
        task.has_waited(self.seen.note(task.info.fingerprint(), task.info.origin.redelivered));
        let is_full = self.pausing.len() >= self.consumer.settings.eta_task_limit || self.bytes > MAX_BYTES;
        if is_full || task.left().is_zero() {
            return receiver.discard_unknown(task);
        }
        let name: String = task.info.headers.task.chars().take(MAX_NAME).collect();
        if self.logged.len() < MAX_NAMES && !self.logged.contains(&name) {
            tracing::warn!(
                "Tasks of type '{}' are not registered here. Each waits up to {} s for a worker that has \
                 it (celeriac_wait_for_unknown).",
                name.escape_debug(),
                task.limit.as_secs_f64()
            );
            self.logged.insert(name);
        }
        machine.hold_outside(&mut task.ack.ticket, &task.info.origin.queue);
        self.bytes += task.info.size();
        self.pause(task);
    }

    fn pause(&mut self, task: Unknown) {
        // RabbitMQ serves its consumers in turn. With equal pauses, a task could get the same worker each time.
        let pause = pause(task.waited(), task.limit, self.pausing.len()).mul_f64(0.5 + random());
        let expires =
            task.info.headers.expires.and_then(|time| (time - self.consumer.producer.now()).to_std().ok());
        let pause = expires.into_iter().fold(pause.min(task.left()), Duration::min);
        self.serial += 1;
        self.pausing.insert((Instant::now() + pause, self.serial), task);
    }

    /// Puts back or ends the tasks that are due, and returns when the next one is.
    pub(super) fn advance(
        &mut self,
        machine: &mut Tasks,
        receiver: &mut Receiver,
        session: &dyn Session,
    ) -> Option<Instant> {
        if self.pausing.is_empty() && !self.stands_back {
            return None;
        }
        let now = Instant::now();
        // Without a claim (the broker's recent confirmation of its deliveries), another worker may have these messages.
        if machine.facts.has_claim && self.round.is_none_or(|round| now >= round + ROUND) {
            self.settle_due(now, machine, receiver, session);
        }
        if let Some(until) = self.round.map(|round| round + STAND_BACK).filter(|until| now < *until) {
            return Some(until);
        }
        self.stand_back(false, session);
        let earliest = if machine.facts.has_claim { self.round } else { Some(now) }.map(|time| time + ROUND);
        self.pausing.keys().next().map(|(due, _)| earliest.map_or(*due, |earliest| earliest.max(*due)))
    }

    /// Makes a round. A due task fails if its wait is over, pauses again if its queue could drop it, and else is put
    /// back. A task whose own claim has lapsed is only dropped, because another worker may have its message.
    fn settle_due(
        &mut self,
        now: Instant,
        machine: &mut Tasks,
        receiver: &mut Receiver,
        session: &dyn Session,
    ) {
        if self.pausing.keys().next().is_none_or(|(due, _)| *due > now) {
            return;
        }
        let later = self.pausing.split_off(&(now, u64::MAX));
        for task in std::mem::replace(&mut self.pausing, later).into_values() {
            let is_revoked = self.consumer.revokes.check(&task.info, self.consumer.producer.now()).is_some();
            let is_over = is_revoked || task.left().is_zero();
            if !is_over && task.ack.is_claimed() && !task.may_return(session) {
                self.pause(task);
                continue;
            }
            self.release(&task, machine);
            if !task.ack.is_claimed() {
                continue;
            }
            if !is_over {
                self.round = Some(now);
                self.stand_back(true, session);
                task.put_back(session);
            } else if let Some(task) = receiver.unless_unknown_is_revoked(task) {
                receiver.discard_unknown(task);
            }
        }
    }

    fn stand_back(&mut self, is_on: bool, session: &dyn Session) {
        if std::mem::replace(&mut self.stands_back, is_on) != is_on
            && let Some(polling) = session.polling()
        {
            polling.stand_back(is_on);
        }
    }

    /// Returns all held tasks to their queues.
    pub(super) fn give_back(&mut self, machine: &mut Tasks, session: &dyn Session) {
        self.stand_back(false, session);
        for task in std::mem::take(&mut self.pausing).into_values() {
            self.release(&task, machine);
            task.put_back(session);
        }
    }

    fn release(&mut self, task: &Unknown, machine: &mut Tasks) {
        machine.release_outside(&task.info.origin.queue);
        self.bytes -= task.info.size();
    }
}

impl Seen {
    /// Returns how long ago the task first came here. A message that is new may reuse an id.
    fn note(&mut self, task: u64, is_redelivered: bool) -> Duration {
        if let Some(since) = self.since.get(&task).filter(|_| is_redelivered) {
            return since.elapsed();
        }
        if self.since.insert(task, Instant::now()).is_none() {
            self.order.push_back(task);
        }
        if self.order.len() > MAX_SEEN {
            self.order.pop_front().and_then(|oldest| self.since.remove(&oldest));
        }
        Duration::ZERO
    }
}

/// The mean length of the next pause. It is at most a quarter of the whole `limit`, so other workers get several
/// chances.
fn pause(waited: Duration, limit: Duration, held: usize) -> Duration {
    let crowd = PACE.saturating_mul(held.try_into().unwrap_or(u32::MAX));
    (waited / 4).clamp(PAUSES.0, PAUSES.1).max(crowd).min(limit / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_grows_with_the_wait_and_the_crowd_and_leaves_further_chances() {
        let seconds =
            |waited, held| pause(Duration::from_secs(waited), Duration::from_secs(600), held).as_secs();
        assert_eq!([seconds(0, 0), seconds(40, 0), seconds(300, 0)], [2, 10, 20]);
        assert_eq!([seconds(0, 1000), seconds(0, 20_000)], [100, 150]);
    }
}
