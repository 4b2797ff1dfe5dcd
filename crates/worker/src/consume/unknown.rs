//! Lets tasks that this worker does not know wait for one that does (`celeriac_wait_for_unknown`).
//!
//! The worker holds such a task for a pause, beside its prefetch count like a countdown. Then it replaces the message by a copy at the
//! end of its queue: a requeued message would use up a delivery limit, and could not tell since when it has waited.

mod task;

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Error, Published};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, timeout};

pub(super) use self::task::{Unknown, evicts, forget_counts, original, restore};
use crate::base::backoff::random;
use crate::dispatch::Machine;
use crate::request::Request;
use crate::shared::Consumer;

/// On average, a pause is a quarter of the wait so far, within these limits.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(3));
/// Among many tasks, a pause is this long for each, which makes 200 copies a second.
const PACE: Duration = Duration::from_millis(5);
/// The most copies that are on their way. If the worker dies or is cut off, their tasks can run twice.
const MAX_COPIES: usize = 8;
/// How long the copies may delay a shutdown.
const END_TIMEOUT: Duration = Duration::from_secs(10);
/// The most names that are logged, and the most characters of one.
const MAX_NAMES: usize = 100;
const MAX_NAME: usize = 200;

type Tasks = Machine<Box<Request>>;

/// A task, and what has become of its copy.
pub(super) type Copied = (Held, Result<Published, Error>);

pub(super) struct Held {
    task: Unknown,
    /// Beyond `worker_eta_task_limit`, it counts against the prefetch count, and so hardly pauses.
    is_exempt: bool,
}

/// The unknown tasks of one connection. Those that are dropped return to their queues as they came.
pub(super) struct UnknownTasks {
    consumer: Arc<Consumer>,
    pausing: BTreeMap<(Instant, u64), Held>,
    serial: u64,
    copies: FuturesUnordered<BoxFuture<'static, Copied>>,
    logged: HashSet<String>,
    has_logged_refusal: bool,
}

impl UnknownTasks {
    pub(super) fn new(consumer: &Arc<Consumer>) -> Self {
        let (pausing, copies, logged, has_logged_refusal) = Default::default();
        UnknownTasks { consumer: consumer.clone(), pausing, serial: 0, copies, logged, has_logged_refusal }
    }

    pub(super) fn hold(&mut self, mut task: Unknown, machine: &mut Tasks) {
        let name: String = task.message.headers.task.chars().take(MAX_NAME).collect();
        if self.logged.len() < MAX_NAMES && !self.logged.contains(&name) {
            let limit = self.consumer.producer.extra_config().celeriac_wait_for_unknown.as_secs_f64();
            tracing::warn!(
                "Tasks of type '{}' are not registered here. Each waits up to {limit} s for a worker that has \
                 it (celeriac_wait_for_unknown).",
                name.escape_debug()
            );
            self.logged.insert(name);
        }
        let is_exempt = self.pausing.len() < self.consumer.settings.eta_task_limit;
        if is_exempt {
            machine.hold_outside(&mut task.ack.ticket, &task.origin.queue);
        }
        let pause = if is_exempt { pause(task.waited(), task.left(), self.pausing.len()) } else { PACE };
        self.pause(Held { task, is_exempt }, pause);
    }

    fn pause(&mut self, held: Held, pause: Duration) {
        // RabbitMQ serves its consumers in turn. With equal pauses, a task could get the same worker each time.
        let pause = pause.mul_f64(0.25 + 1.5 * random());
        self.serial += 1;
        self.pausing.insert((Instant::now() + pause, self.serial), held);
    }

    /// Sends the copies that are due, and returns when the next one is.
    pub(super) fn advance(&mut self, machine: &mut Tasks) -> Option<Instant> {
        let (first, _) = *self.pausing.keys().next()?;
        // Without a claim, another worker may have these messages.
        if !machine.facts.has_claim {
            return Some(first.max(Instant::now() + PAUSES.0));
        }
        self.send(Some(Instant::now()), machine);
        self.pausing.keys().next().filter(|_| self.copies.len() < MAX_COPIES).map(|(due, _)| *due)
    }

    fn send(&mut self, until: Option<Instant>, machine: &mut Tasks) {
        let is_due = |(due, _): &(Instant, u64)| until.is_none_or(|until| *due <= until);
        while self.copies.len() < MAX_COPIES
            && let Some(first) = self.pausing.first_entry().filter(|first| is_due(first.key()))
        {
            let (held, publisher) = (first.remove(), self.consumer.producer.publisher().clone());
            if !held.task.ack.is_claimed() {
                held.release(machine);
                continue;
            }
            let sending = async move {
                let sent = held.task.send_copy(&publisher).await;
                (held, sent)
            };
            self.copies.push(sending.boxed());
        }
    }

    /// Waits until the broker has answered a copy. `None` if none is on its way.
    pub(super) async fn next_copied(&mut self) -> Option<Copied> {
        self.copies.next().await
    }

    /// Returns the task if its wait is over and no copy could take its place.
    pub(super) fn settle(&mut self, (held, sent): Copied, machine: &mut Tasks) -> Option<Unknown> {
        if sent == Ok(Published::Accepted) {
            held.release(machine).ack.ack_now();
            return None;
        }
        if !std::mem::replace(&mut self.has_logged_refusal, true) {
            let reason = sent.map_or_else(|error| error.to_string(), |_| "it is gone".to_owned());
            tracing::warn!(
                "Cannot return an unregistered task to the queue {}: {reason}",
                held.task.origin.queue
            );
        }
        if held.task.left().is_zero() {
            return Some(held.release(machine)).filter(|task| task.ack.is_claimed());
        }
        self.pause(held, PAUSES.1);
        None
    }

    /// Sends all copies now, because a return at the shutdown would count as a delivery.
    pub(super) async fn pass_on(&mut self, machine: &mut Tasks) {
        let passing = async {
            self.send(None, machine);
            while let Some((held, sent)) = self.copies.next().await {
                let mut task = held.release(machine);
                if sent == Ok(Published::Accepted) {
                    task.ack.ack_now();
                }
                self.send(None, machine);
            }
        };
        let _ = timeout(END_TIMEOUT, passing).await;
    }

    /// Returns those that pause to their queues.
    pub(super) fn give_back(&mut self, machine: &mut Tasks) {
        std::mem::take(&mut self.pausing).into_values().for_each(|held| drop(held.release(machine)));
    }
}

impl Held {
    fn release(self, machine: &mut Tasks) -> Unknown {
        if self.is_exempt {
            machine.release_outside(&self.task.origin.queue);
        }
        self.task
    }
}

/// However many tasks the worker holds, other workers get several chances at each.
fn pause(waited: Duration, left: Duration, held: usize) -> Duration {
    let crowd = PACE.saturating_mul(held.try_into().unwrap_or(u32::MAX));
    (waited / 4).min(PAUSES.1).max(crowd).min(left / 4).max(PAUSES.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_grows_with_the_wait_and_the_crowd_and_leaves_further_chances() {
        let seconds = |waited, left, held| {
            pause(Duration::from_secs(waited), Duration::from_secs(left), held).as_secs()
        };
        assert_eq!(
            [seconds(0, 600, 0), seconds(8, 592, 0), seconds(300, 300, 0), seconds(600, 0, 0)],
            [1, 2, 3, 1]
        );
        assert_eq!([seconds(0, 600, 20_000), seconds(0, 60, 20_000)], [100, 15]);
    }
}
