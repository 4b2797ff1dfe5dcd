//! Adds a worker's failed tasks to the queue `celeriac.failed`, and deletes the app's oldest ones beyond its limits.
//!
//! The limits are a count, an age, and a [`BUDGET`] of bytes for the tasks *without an outcome*: those that have not
//! run, or whose result nobody knows. A task's *weight* is its share of that budget. A check of the limits has to read
//! the queue, so each worker makes one only by chance ([`Keeper::draw`]). Only one [`Reader`] at a time may do so.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::backoff::random;
use celeriac_protocol::TaskMessage;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::reader::Reader;
use super::store::FailedStore;
use super::task::{FailedTask, QUEUE, true_exception};
use crate::base::outbox::{Outbox, Write};
use crate::base::wall::now;
use crate::request::{RequestInfo, label};
use crate::settings::AppSettings;

/// How long a single attempt waits for the broker.
const KEEP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a worker may wait for other readers and delete.
const TRIM_TIMEOUT: Duration = Duration::from_secs(60);
/// The least time between two checks of the count.
const TRIM_PAUSE: Duration = Duration::from_secs(2);
/// The longest time between two checks of the age.
const AGE_CHECK: Duration = Duration::from_secs(3600);

/// The largest body of a task without an outcome that is kept, unless `celeriac_failed_max_size` is larger.
const MAX_UNRUN: usize = 1 << 20;
/// The bytes of all such tasks of an app.
const BUDGET: u64 = 64 << 20;

/// If the broker's count is further than this below the limit, a worker does not read the queue to count exactly.
const MARGIN: u64 = 1000;
/// All workers together make about so many checks while they add as much as a limit allows.
const CHECKS: f64 = 10.0;

/// Where and why a task has failed. [`FailedTask`] explains the fields.
pub(crate) struct Failed<'a> {
    pub(crate) queue: &'a str,
    pub(crate) worker: &'a str,
    pub(crate) exception: &'a str,
    pub(crate) traceback: &'a str,
    pub(crate) had_checkpoints: Option<bool>,
    pub(crate) lacks_outcome: bool,
    pub(crate) is_refused: bool,
}

impl<'a> Failed<'a> {
    pub(crate) fn of(info: &'a RequestInfo, worker: &'a str, exception: &'a str, traceback: &'a str) -> Self {
        let had_checkpoints = Some(info.task.task.declared.is_resumable);
        Failed { traceback, ..Failed::new(&info.origin.queue, worker, exception, had_checkpoints) }
    }

    pub(crate) fn new(
        queue: &'a str,
        worker: &'a str,
        exception: &'a str,
        had_checkpoints: Option<bool>,
    ) -> Self {
        Failed {
            queue,
            worker,
            exception,
            traceback: "",
            had_checkpoints,
            lacks_outcome: false,
            is_refused: false,
        }
    }
}

pub(crate) struct Keeper {
    store: FailedStore,
    app: Option<String>,
    /// `celeriac_keep_failed`. Without it, it keeps only the tasks that have no outcome.
    pub keeps_failed: bool,
    max_count: u64,
    max_size: usize,
    max_age: Duration,
    added: Notify,
    /// How many tasks it has added since it has last looked at the queue.
    uncounted: AtomicU64,
    /// The weight of the `uncounted` tasks.
    unweighed: AtomicU64,
    is_forbidden: AtomicBool,
}

impl Keeper {
    pub(crate) fn new(store: FailedStore, app: &AppSettings) -> Self {
        let config = &app.config;
        Keeper {
            store,
            app: app.id.clone(),
            keeps_failed: config.celeriac_keep_failed,
            max_count: config.celeriac_failed_max_count.into(),
            max_size: config.celeriac_failed_max_size,
            max_age: config.celeriac_failed_max_age,
            added: Notify::new(),
            uncounted: AtomicU64::new(0),
            unweighed: AtomicU64::new(0),
            is_forbidden: AtomicBool::new(false),
        }
    }

    /// Whether a task with a body of this size is kept if it fails.
    pub(crate) fn accepts(&self, size: usize) -> bool {
        size <= self.max_size
    }

    /// Whether the limits and the broker's permissions allow any task.
    pub(crate) fn may_keep(&self) -> bool {
        self.max_count > 0 && !self.is_forbidden.load(Ordering::Relaxed)
    }

    /// Returns when the broker has the copy, or it is logged why it never will. Without `celeriac_hold_results`
    /// (`writes.holds`), it makes only one attempt.
    pub(crate) async fn keep_with_retries(&self, outbox: &Outbox, message: TaskMessage, failed: Failed<'_>) {
        if !outbox.writes.holds {
            self.keep(message, failed).await;
        } else if let Some(task) = self.record(message, failed) {
            // An outage is reported as a full queue, so that the outbox delays only the writes to this queue. It may be
            // on the broker of `celeriac_control_url`, whose outage must not hold up the messages for the broker of the
            // tasks.
            let as_refusal = |error| match error {
                Error::NotAccepted(_) => error,
                _ if error.is_recoverable() => Error::NotAccepted(error.to_string()),
                _ => error,
            };
            let add = |_| async { self.store.add(task.clone()).await.map_err(as_refusal) };
            let write = Write::to_queue(QUEUE, "kept message", &task.message.headers);
            self.note(&label(&task.message.headers), task.weight(), &outbox.writes.insist(write, add).await);
        }
    }

    /// Makes one attempt to keep a task, and logs a failure. Returns false if another attempt may succeed.
    pub(crate) async fn keep(&self, message: TaskMessage, failed: Failed<'_>) -> bool {
        let label = label(&message.headers);
        let Some(task) = self.record(message, failed) else { return true };
        let weight = task.weight();
        let Some(added) = self.store.add_within(KEEP_TIMEOUT, task).await else {
            tracing::error!("Task {label} may not be kept: no answer from the broker in {KEEP_TIMEOUT:?}");
            return false;
        };
        self.note(&label, weight, &added);
        !added.is_err_and(|error| error.is_recoverable())
    }

    /// Builds the task to keep. `None`, with a warning, if it is too large or this worker has used up the budget.
    fn record(&self, message: TaskMessage, failed: Failed<'_>) -> Option<FailedTask> {
        let Failed { queue, worker, exception, traceback, had_checkpoints, lacks_outcome, is_refused } =
            failed;
        let size = message.body.data.len();
        let (label, limit) = (label(&message.headers), self.max_size);
        if !(self.accepts(size) || lacks_outcome && size <= MAX_UNRUN) {
            tracing::warn!(
                "Task {label} is not kept: it has {size} bytes, and celeriac_failed_max_size is {limit}"
            );
            return None;
        }
        if lacks_outcome && self.unweighed.load(Ordering::Relaxed) > BUDGET {
            tracing::warn!("Task {label} is not kept: such tasks come faster than old ones are deleted");
            return None;
        }
        Some(FailedTask {
            message,
            queue: queue.to_owned(),
            app: self.app.clone(),
            worker: worker.to_owned(),
            exception: true_exception(exception, traceback).to_owned(),
            traceback: traceback.to_owned(),
            failed: now(),
            expires: now() + self.max_age.as_secs_f64(),
            had_checkpoints,
            lacks_outcome,
            is_refused,
        })
    }

    /// Counts an added task for the next check of the limits, or logs why it was not added.
    fn note(&self, label: &str, weight: u64, added: &Result<(), Error>) {
        match added {
            Ok(()) => {
                self.uncounted.fetch_add(1, Ordering::Relaxed);
                self.unweighed.fetch_add(weight, Ordering::Relaxed);
                self.added.notify_one();
            }
            Err(error) => {
                self.is_forbidden.fetch_or(matches!(error, Error::AccessRefused { .. }), Ordering::Relaxed);
                tracing::error!("Task {label} is not kept: {error}");
            }
        }
    }

    /// Deletes the app's oldest tasks whenever it has too many, and expired ones from time to time. Without `keeps_failed`,
    /// it leaves the broker alone until it has added one.
    pub(crate) async fn enforce_limits(&self) -> ! {
        if !self.keeps_failed {
            self.added.notified().await;
            self.added.notify_one(); // for the loop
        }
        let mut age_check = tokio::time::interval(self.max_age.clamp(TRIM_PAUSE, AGE_CHECK));
        age_check.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        age_check.reset();
        let mut plateau = Plateau::default();
        loop {
            let is_age_check = tokio::select! {
                () = self.added.notified() => false,
                _ = age_check.tick() => true,
            };
            sleep(TRIM_PAUSE).await;
            match timeout(TRIM_TIMEOUT, self.trim(is_age_check, &mut plateau)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::warn!("Cannot delete old failed tasks: {error}"),
                Err(_) => tracing::warn!("Cannot delete old failed tasks within {TRIM_TIMEOUT:?}"),
            }
        }
    }

    /// Checks the limits, and reads the queue only as far as the [`draw`](Self::draw) or a check of the age needs.
    async fn trim(&self, is_age_check: bool, plateau: &mut Plateau) -> Result<(), Error> {
        let drawn = self.draw();
        let Some(count) = self.store.count().await? else { return Ok(()) };
        if !is_age_check
            && count < self.max_count
            && plateau.begins_at(count)
            && self.store.quirks().has_policies
        {
            tracing::warn!(
                "The queue {QUEUE} stays at {count} tasks although more fail. Check RabbitMQ for a policy with \
                 max-length, max-length-bytes or message-ttl, which drops the oldest."
            );
        }
        // The count lacks the tasks that a reader holds, so it is trusted only far below the limit.
        let is_far_below = count > 0 && count + MARGIN < self.max_count;
        let depth = match drawn {
            Some(Depth::Count) if !is_far_below => Depth::Count,
            Some(Depth::All) => Depth::All,
            _ if is_age_check && count > 0 => Depth::Expired,
            _ => return Ok(()),
        };
        let mut reader =
            if depth == Depth::Expired { self.store.open(1).await? } else { self.store.read().await? };
        let deleted = self.delete_oldest(&mut reader, depth).await;
        reader.close().await;
        deleted
    }

    /// Decides by chance whether this worker checks a limit. The more of it the worker has used up, the likelier that is, so the
    /// number of checks does not grow with the number of workers.
    fn draw(&self) -> Option<Depth> {
        let [tasks, bytes] = [&self.uncounted, &self.unweighed].map(|used| used.swap(0, Ordering::Relaxed));
        if random() * (BUDGET as f64) < CHECKS * bytes as f64 {
            Some(Depth::All)
        } else {
            (random() * self.max_count as f64 <= CHECKS * tasks as f64).then_some(Depth::Count)
        }
    }

    /// Whether a task belongs to this worker's app. A task that names no app belongs to every app.
    fn is_own(&self, task: &FailedTask) -> bool {
        task.app.is_none() || task.app == self.app
    }

    /// Reads to `depth`, and deletes this app's oldest tasks while those read exceed the count or the budget.
    async fn delete_oldest(&self, reader: &mut Reader, depth: Depth) -> Result<(), Error> {
        // The weights of this app's tasks by delivery tag, so oldest first. `heavy` has only those that are not zero.
        let (mut own, mut heavy, mut bytes) = (BTreeMap::new(), BTreeMap::new(), 0);
        while let Some(task) = reader.next().await? {
            if let Some(tag) = reader.last_tag().filter(|_| self.is_own(&task)) {
                let weight = task.weight();
                own.insert(tag, weight);
                heavy.extend((weight > 0).then_some((tag, weight)));
                bytes += weight;
            }
            loop {
                let oldest = match own.len() as u64 > self.max_count {
                    true => own.first_key_value(),
                    false => heavy.first_key_value().filter(|_| bytes > BUDGET),
                };
                let Some((&tag, &weight)) = oldest else { break };
                own.remove(&tag);
                heavy.remove(&tag);
                bytes -= weight;
                reader.delete_passed(tag).await?;
            }
            match depth {
                Depth::Expired => break,
                Depth::Count if own.len() as u64 + reader.left() <= self.max_count => break,
                Depth::Count | Depth::All => {}
            }
        }
        Ok(())
    }
}

/// How far a check reads. A reader deletes the expired tasks on its way.
#[derive(Clone, Copy, PartialEq)]
enum Depth {
    /// To the first task that has not expired. The reader then fetches one task at a time.
    Expired,
    /// Until the rest fits into `celeriac_failed_max_count`.
    Count,
    /// To the end, since only that shows the bytes of all tasks.
    All,
}

/// Detects a queue that stays at one length although tasks are added. That is the only sign of a RabbitMQ policy that
/// drops tasks, because AMQP shows no policies.
#[derive(Default)]
struct Plateau {
    count: u64,
    times: u64,
}

impl Plateau {
    /// Notes the queue's length, and returns whether it is the same for the third time. Lengths of 0 and 1 do not
    /// count: an operator who retries each failure keeps the queue that short.
    fn begins_at(&mut self, count: u64) -> bool {
        *self = Plateau { count, times: if count == self.count { self.times + 1 } else { 1 } };
        self.times == 3 && count > 1
    }
}
