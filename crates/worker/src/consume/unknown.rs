//! Lets tasks that this worker does not know wait for one that does (`celeriac_wait_for_unknown`).
//!
//! The worker holds such a task for a pause, beside its prefetch count like a countdown. Then it replaces the message by a copy at the
//! end of its queue: a requeued message would use up a delivery limit, and could not tell since when it has waited.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Address, Delivery, Error, ExchangeKind, Published, QueueKind, delayed};
use celeriac_protocol::{Message, TaskHeaders, Value};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::time::{Instant, timeout};

use crate::acks::AckHandle;
use crate::dispatch::Machine;
use crate::request::{Request, forget_delay};
use crate::shared::Consumer;

/// The header `RETRIES:MILLISECONDS`, with the time of the first delivery. A retry inherits all headers, and waits anew.
const SINCE: &str = "celeriac_unknown_since";
/// A pause is a quarter of the wait so far, within these limits.
const PAUSES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(10));
/// Each task that the worker holds adds this to a pause, so it sends at most 200 copies a second.
const PACE: Duration = Duration::from_millis(5);
/// The most copies that are on their way. A kill repeats those that the broker has confirmed last.
const MAX_COPIES: usize = 8;
/// How long the copies may delay a shutdown.
const END_TIMEOUT: Duration = Duration::from_secs(10);
/// The most names that are logged, and the most characters of one.
const MAX_NAMES: usize = 100;
const MAX_NAME: usize = 200;

/// A task that waits, as its next copy.
pub(super) struct Unknown {
    copy: Message,
    queue: Arc<str>,
    pub ack: AckHandle,
    waited: Duration,
    /// When its wait is over.
    end: Instant,
}

/// The message of a delivery as it came, if its task may be unknown and may wait.
pub(super) fn original(consumer: &Consumer, delivery: &Delivery) -> Option<Message> {
    if consumer.producer.extra_config().celeriac_wait_for_unknown.is_zero() {
        return None;
    }
    let name = delivery.message.headers.get("task").and_then(Value::as_str);
    if name.is_some_and(|name| consumer.tasks.get(name).is_some()) {
        return None;
    }
    // Other workers have got a broadcast or the message of a stream already.
    let is_shared = consumer.queues.lock().iter().any(|queue| {
        *queue.name() == *delivery.queue
            && queue.exchange.kind != ExchangeKind::Fanout
            && queue.queue.kind != QueueKind::Stream
    });
    let mut message = is_shared.then(|| delivery.message.clone())?;
    if delayed::has_delayed(&delivery.exchange) {
        forget_delay(&mut message.headers);
    }
    Some(message)
}

impl Unknown {
    /// Gives the handle back if the task has waited for long enough.
    pub(super) fn new(
        consumer: &Consumer,
        (mut copy, headers): (Message, &TaskHeaders),
        queue: Arc<str>,
        ack: AckHandle,
    ) -> Result<Self, AckHandle> {
        let now = consumer.producer.now().timestamp_millis();
        let prefix = format!("{}:", headers.retries);
        let since =
            copy.headers.get(SINCE).and_then(|since| since.as_str()?.strip_prefix(&prefix)?.parse().ok());
        // A time in the future comes from another machine's clock.
        let since = since.map_or(now, |since: i64| since.min(now));
        let waited = Duration::from_millis(now.abs_diff(since));
        let left = consumer.producer.extra_config().celeriac_wait_for_unknown.saturating_sub(waited);
        let Some(end) = Instant::now().checked_add(left).filter(|_| !left.is_zero()) else { return Err(ack) };
        copy.headers.insert(SINCE, format!("{prefix}{since}"));
        ["x-delivery-count", "x-acquired-count"]
            .into_iter()
            .for_each(|count| drop(copy.headers.remove(count)));
        // RabbitMQ refuses the name of another user.
        copy.properties.user_id = None;
        Ok(Unknown { copy, queue, ack, waited, end })
    }
}

/// The unknown tasks of one connection. Those that are dropped return to their queues as they came.
pub(super) struct UnknownTasks {
    consumer: Arc<Consumer>,
    pausing: BTreeMap<(Instant, u64), Unknown>,
    serial: u64,
    copies: FuturesUnordered<BoxFuture<'static, Copied>>,
    logged: HashSet<String>,
}

/// A task, and what has become of its copy.
pub(super) type Copied = (Unknown, Result<Published, Error>);

type Tasks = Machine<Box<Request>>;

impl UnknownTasks {
    pub(super) fn new(consumer: &Arc<Consumer>) -> Self {
        let (pausing, copies, logged) = Default::default();
        UnknownTasks { consumer: consumer.clone(), pausing, serial: 0, copies, logged }
    }

    pub(super) fn hold(&mut self, name: &str, mut task: Unknown, machine: &mut Tasks) {
        let name: String = name.chars().take(MAX_NAME).collect();
        if self.logged.len() < MAX_NAMES && !self.logged.contains(&name) {
            let limit = self.consumer.producer.extra_config().celeriac_wait_for_unknown.as_secs_f64();
            tracing::warn!(
                "Tasks of type '{}' are not registered here. Each waits up to {limit} s for a worker that has \
                 it (celeriac_wait_for_unknown).",
                name.escape_debug()
            );
            self.logged.insert(name);
        }
        machine.hold_outside(&mut task.ack.ticket, &task.queue);
        self.pause(task);
    }

    fn pause(&mut self, task: Unknown) {
        let crowd = PACE.saturating_mul(self.pausing.len().try_into().unwrap_or(u32::MAX));
        let (now, pause) = (Instant::now(), (task.waited / 4).clamp(PAUSES.0, PAUSES.1).max(crowd));
        self.serial += 1;
        self.pausing.insert(((now + pause).min(task.end.max(now + PAUSES.0)), self.serial), task);
    }

    /// Sends the copies that are due, and returns when the next one is.
    pub(super) fn advance(&mut self, machine: &mut Tasks) -> Option<Instant> {
        let now = Instant::now();
        // Without a claim, another worker may have these messages.
        if !machine.facts.has_claim {
            return self.pausing.first_key_value().map(|_| now + PAUSES.0);
        }
        self.send(Some(now), machine);
        self.pausing.keys().next().filter(|_| self.copies.len() < MAX_COPIES).map(|(due, _)| *due)
    }

    fn send(&mut self, until: Option<Instant>, machine: &mut Tasks) {
        while self.copies.len() < MAX_COPIES
            && let Some(first) =
                self.pausing.first_entry().filter(|first| until.is_none_or(|until| first.key().0 <= until))
        {
            let (task, publisher) = (first.remove(), self.consumer.producer.publisher().clone());
            if !task.ack.is_claimed() {
                machine.release_outside(&task.queue);
                continue;
            }
            let sending = async move {
                let sent =
                    publisher.publish(&Address::queue(&*task.queue).mandatory(), task.copy.clone()).await;
                (task, sent)
            };
            self.copies.push(sending.boxed());
        }
    }

    /// Waits until the broker has answered a copy. `None` if none is on its way.
    pub(super) async fn next_copied(&mut self) -> Option<Copied> {
        self.copies.next().await
    }

    pub(super) fn settle(&mut self, (mut task, sent): Copied, machine: &mut Tasks) {
        match sent {
            Ok(Published::Accepted) => task.ack.ack_now(),
            // A full queue takes the message back, but no copy.
            _ if Instant::now() < task.end && !task.ack.is_void() => {
                task.waited += PAUSES.0 * 4;
                return self.pause(task);
            }
            _ => {}
        }
        machine.release_outside(&task.queue);
    }

    /// Sends all copies now, because a return at the shutdown would count as a delivery.
    pub(super) async fn pass_on(&mut self, machine: &mut Tasks) {
        let passing = async {
            self.send(None, machine);
            while let Some(copied @ (_, Ok(Published::Accepted))) = self.copies.next().await {
                self.settle(copied, machine);
                self.send(None, machine);
            }
        };
        let _ = timeout(END_TIMEOUT, passing).await;
    }

    /// Returns those that pause to their queues.
    pub(super) fn give_back(&mut self, machine: &mut Tasks) {
        std::mem::take(&mut self.pausing).into_values().for_each(|task| machine.release_outside(&task.queue));
    }
}
