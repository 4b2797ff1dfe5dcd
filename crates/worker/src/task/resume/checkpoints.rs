//! One run of a resumable task: when its checkpoints are stored, and where it stops. A *checkpoint* is the value of a
//! finished step, or a loop's *cursor*: the key of its last finished item. The *record* has all checkpoints of a call.
//!
//! It stores after each step and loop, and every [`INTERVAL`] within a loop. It stops only before a step or an item. It is
//! handed over only if it has advanced, no other step runs, and the store has all checkpoints.
//!
//! A *final* record is that of a call that has ended. `message.rs` decides whether a message continues a record.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_results::{Error, ResultStore};
use tokio::time::{Instant, sleep, timeout};

use super::message::RunMessage;
use super::record::{Record, Store, call_of};
use super::warnings::Warnings;

/// The time between two writes of a cursor.
const INTERVAL: Duration = Duration::from_secs(2);
/// The longest wait for a step, and the length that gets a warning. Kubernetes kills a worker 30 s after SIGTERM.
const LONG_STEP: Duration = Duration::from_secs(25);

/// Ends a run at a checkpoint: the task is handed over or revoked, or it cannot be resumed as it is written. Return it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CheckpointError(pub(crate) String);

pub(super) fn misuse(name: &str, reason: impl fmt::Display) -> CheckpointError {
    CheckpointError(format!("{name:?}: {reason}"))
}

tokio::task_local!(pub(super) static WITHIN_STEP: ());

pub(super) fn is_within_step() -> bool {
    WITHIN_STEP.try_with(|()| ()).is_ok()
}

/// Why a task stops at a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    Handover,
    Revoked,
    /// A later message of its call is running too, or this run has its outcome.
    Superseded,
}

#[derive(PartialEq)]
pub(super) enum Point {
    /// Before a step or an item.
    Before,
    /// After a step or a loop.
    After,
}

/// Asks the worker whether the task should stop. It gets the length of the run, and whether that has stored progress.
type Ask = Box<dyn Fn(Duration, bool) -> Option<Stop> + Send + Sync>;

pub(crate) struct Checkpoints {
    message: RunMessage,
    /// A hash of the task's id, name and arguments, which tells its record from that of another call with the same id.
    call: String,
    /// Locked for each write, so that they keep their order.
    store: tokio::sync::Mutex<Store>,
    ask: Ask,
    began: Instant,
    pub(super) state: Mutex<State>,
    /// Each step that runs holds a clone.
    pub(super) busy: Arc<()>,
    pub(super) warnings: Warnings,
}

#[derive(Default)]
pub(super) struct State {
    pub record: Record,
    /// The number of changes, and up to which one they are stored.
    revision: u64,
    stored: Option<u64>,
    /// Whether this run has finished a step or an item, and whether one of these is stored.
    has_advanced: bool,
    has_progress: bool,
    /// The times in the run of its next write, and at which it could last have stopped.
    store_at: Duration,
    last_chance: Duration,
    /// Until when new steps wait for concurrent ones, so that the task can stop.
    drains_until: Option<Duration>,
    /// Whether `celeriac_handover_after` does not apply, because this call's checkpoints were lost once.
    is_untimed: bool,
    has_warned: bool,
    /// Whether the last request to the store has failed.
    is_failing: bool,
    /// Whether it stores nothing more.
    is_closed: bool,
    /// Whether the run has ended without a handover. Its thread may go on after a time limit.
    has_outcome: bool,
    stop: Option<Stop>,
}

// A panic leaves nothing of it half changed.
impl RefUnwindSafe for Checkpoints {}
impl UnwindSafe for Checkpoints {}

impl Checkpoints {
    pub(crate) fn new(
        message: RunMessage,
        store: Arc<dyn ResultStore>,
        ask: Ask,
        warnings: Warnings,
    ) -> Self {
        let record = message.new_record();
        let (call, state) = (record.call.clone(), State { record, ..State::default() }.into());
        let (store, began, busy) = (Store(store).into(), Instant::now(), Arc::default());
        Checkpoints { message, call, store, ask, began, state, busy, warnings }
    }

    /// Reads what earlier runs have stored. Returns why the task does not start, if it is stopped while the store fails.
    pub(crate) async fn load(&self) -> Option<Stop> {
        let RunMessage { headers, past, .. } = &self.message;
        // A failed call that an operator has sent again has a new id. It inherits the record under its old one.
        let read = async || {
            let store = self.store.lock().await;
            Ok(match (store.read(&headers.id).await?, &past.failed) {
                ((None, _), Some(failed)) => (store.read(failed).await?, failed),
                (own, _) => (own, &headers.id),
            })
        };
        let ((found, has_ended), source) = loop {
            // If the store fails, a first run starts without it. A later run waits for it, or until it has to stop.
            match (self.tolerate("read", read()).await, (self.ask)(self.began.elapsed(), false)) {
                (Some(found), _) => break found,
                (None, _) if self.message.is_first() => return None,
                (None, None) => sleep(INTERVAL).await,
                (None, stop) => return stop,
            }
        };
        let is_inherited = self.adopt(found, has_ended, source) && *source != headers.id;
        if self.save(/* is_final */ false).await && is_inherited {
            self.tolerate("remove", self.store.lock().await.remove(source)).await;
        }
        None
    }

    /// Takes over the record that was found under the id `source`, if it is this call's, and returns whether it has.
    /// `has_ended` says that the record is final.
    fn adopt(&self, found: Option<Record>, has_ended: bool, source: &str) -> bool {
        let message = &self.message;
        let (reason, is_lost) = match found.filter(|found| found.call == call_of(source, &message.headers)) {
            None => ("no checkpoint", message.past.handovers > 0),
            Some(found) if !message.continues(&found, has_ended) => {
                ("a checkpoint of another call with its id", message.is_redelivered() && !has_ended)
            }
            Some(mut found) => {
                found.call.clone_from(&self.call);
                // The sender's random token tells this call from others with the same id and arguments.
                found.sender = message.token().map(str::to_owned).or(found.sender);
                lock(&self.state).record = found;
                tracing::info!("Task {self:?} continues from its checkpoint");
                return true;
            }
        };
        // What has destroyed the checkpoints during one handover would do so again, and the task would never end.
        lock(&self.state).is_untimed = is_lost;
        let text = format!("has {reason}, so it starts from the beginning");
        // An original is no retry, handover or resent failure. Any other message should have found its record.
        if !message.is_original() {
            self.warnings.add(text);
        } else if message.is_redelivered() {
            // The message may only have waited in another worker, so this goes to the log and not to the monitor.
            tracing::warn!("Task {self:?} {text}");
        }
        false
    }

    pub(crate) fn idempotency_key(&self, name: &str) -> String {
        format!("{}:{name}", lock(&self.state).record.key)
    }

    pub(crate) async fn start_over(&self) -> Result<(), CheckpointError> {
        self.unless_stopped()?;
        // The empty record keeps its sender, and gets a new idempotency key (`None`).
        self.change(false, |record| *record = Record::new(&self.call, None, record.sender.take())); // no progress
        if !self.save(/* is_final */ false).await && !lock(&self.state).is_closed {
            return Err(CheckpointError(
                "cannot discard the checkpoints while the result store fails".to_owned(),
            ));
        }
        lock(&self.state).is_closed = true;
        Ok(())
    }

    pub(crate) fn is_handover(&self) -> bool {
        let state = lock(&self.state);
        !state.has_outcome && matches!(state.stop, Some(Stop::Handover | Stop::Superseded))
    }

    /// The task has ended without an error. Warns if this run has not reached the step where the last one stopped.
    pub(crate) fn on_return(&self) {
        lock(&self.state).record.scope.on_end(&self.warnings);
    }

    /// The task has rejected its message without `requeue`. That ends the call, and makes the record final, only if
    /// the broker never returns such a message (`has_exact_deliveries`).
    pub(crate) async fn on_reject(&self) {
        self.save(self.message.has_exact_deliveries).await;
    }

    pub(crate) fn has_stopped(&self) -> bool {
        lock(&self.state).stop.is_some()
    }

    /// Stores the last checkpoint, and returns why the task has stopped. A thread that runs on after a time limit stops
    /// at its next checkpoint.
    pub(crate) async fn end(&self) -> Option<Stop> {
        let stop = {
            let state = &mut *lock(&self.state);
            state.has_outcome = matches!(state.stop, None | Some(Stop::Revoked));
            state.stop.replace(Stop::Superseded)
        };
        if stop == Some(Stop::Handover) {
            self.change(false, |record| record.handovers = record.handovers.saturating_add(1)); // no progress
        }
        self.save(/* is_final */ false).await;
        stop
    }

    /// Returns whether the store has all checkpoints. `is_final` says that the call has ended.
    pub(crate) async fn save(&self, is_final: bool) -> bool {
        // A concurrent step that the task no longer polls may hold the lock.
        let (Ok(store), id) = (timeout(LONG_STEP, self.store.lock()).await, &self.message.headers.id) else {
            return false;
        };
        let (mut record, revision, has_advanced, has_written) = match &mut *lock(&self.state) {
            state if state.is_closed => return false,
            state if state.stored == Some(state.revision) && !is_final => return true,
            state => {
                state.is_closed = is_final;
                (state.record.clone(), state.revision, state.has_advanced, state.stored.is_some())
            }
        };
        record.message = self.message.number(); // its retries and handovers, which rise with each later message
        let write = async {
            let (found, was_final) = store.read(id).await?;
            let is_later = |found: Record| found.call == self.call && found.message > self.message.number();
            // A retry or a handover of this call has written since this run did, so this run gives way to it. An id
            // that is not random may be reused, so its record may be of another call.
            if has_written && self.message.has_random_id() && found.is_some_and(is_later) {
                let state = &mut *lock(&self.state);
                (state.stop, state.is_closed) = (Some(Stop::Superseded), true);
                return Ok(false);
            }
            if was_final {
                store.remove(id).await?; // a store never replaces a final state
            }
            store.write(id, record, is_final).await?;
            let state = &mut *lock(&self.state);
            (state.stored, state.has_progress) = (Some(revision), has_advanced);
            (state.is_failing, state.store_at) = (false, self.began.elapsed() + INTERVAL);
            Ok(state.revision == revision)
        };
        self.tolerate("store", write).await == Some(true)
    }

    /// Removes the record if it is still this call's: a replacement has the same id, and may have started.
    pub(crate) async fn remove(&self) {
        let (store, id) = (self.store.lock().await, &self.message.headers.id);
        let remove = async {
            match store.read(id).await? {
                (Some(found), /* is_final */ false) if found.call == self.call => {
                    match self.tolerate("remove", store.remove(id)).await {
                        Some(()) => Ok(()),
                        // A final record at least expires.
                        None => store.write(id, found, /* is_final */ true).await,
                    }
                }
                _ => Ok(()),
            }
        };
        self.tolerate("remove", remove).await;
    }

    /// Logs a failed request and delays the next write. The task goes on, and spends at most a fifth of its time on attempts.
    async fn tolerate<T>(&self, action: &str, request: impl Future<Output = Result<T, Error>>) -> Option<T> {
        let since = Instant::now();
        let outcome = request.await.inspect_err(|error| {
            tracing::warn!("Cannot {action} the checkpoint of {self:?}: {error}");
            let state = &mut *lock(&self.state);
            (state.is_failing, state.store_at) =
                (true, self.began.elapsed() + INTERVAL.max(4 * since.elapsed()));
        });
        outcome.ok()
    }

    pub(super) fn change(&self, is_progress: bool, change: impl FnOnce(&mut Record)) {
        let state = &mut *lock(&self.state);
        change(&mut state.record);
        state.revision += 1;
        state.has_advanced |= is_progress;
    }

    /// Stores the checkpoints if that is due, and fails if the task has to stop.
    pub(super) async fn checkpoint(&self, point: Point) -> Result<(), CheckpointError> {
        self.unless_stopped()?;
        let (now, is_end) = (self.began.elapsed(), point == Point::After);
        let (is_due, was_failing, has_advanced, ran) = {
            let state = &mut *lock(&self.state);
            self.warn_of_long_step(state, now);
            let ran = if state.is_untimed { Duration::ZERO } else { now };
            (now >= state.store_at, state.is_failing, state.has_advanced, ran)
        };
        let is_saved = (is_due || (is_end && !was_failing)) && self.save(/* is_final */ false).await;
        let has_progress = lock(&self.state).has_progress;
        let stop = match (self.ask)(ran, has_progress).filter(|_| !is_end) {
            // A handover without progress could repeat forever, and one without a stored record would lose work.
            Some(Stop::Handover) if !has_advanced || (was_failing && !is_saved) => None,
            Some(Stop::Handover) => self.prepare_handover(now).await.then_some(Stop::Handover),
            other => other,
        };
        if let Some(stop) = stop {
            lock(&self.state).stop.get_or_insert(stop);
        }
        self.unless_stopped()
    }

    fn warn_of_long_step(&self, state: &mut State, now: Duration) {
        let gap = now.saturating_sub(state.last_chance);
        if gap > LONG_STEP && !std::mem::replace(&mut state.has_warned, true) {
            let (seconds, name) = (gap.as_secs(), state.record.step.as_deref().unwrap_or_default());
            tracing::warn!(
                "Task {self:?} could not stop for {seconds} s, up to {name:?}: a deploy may not wait so long"
            );
        }
        if !self.runs_step() {
            state.last_chance = now;
        }
    }

    /// Waits for concurrent steps, and stores all checkpoints. Returns whether the task can stop.
    async fn prepare_handover(&self, now: Duration) -> bool {
        let until = *lock(&self.state).drains_until.get_or_insert(now + LONG_STEP);
        while self.runs_step() && self.began.elapsed() < until {
            sleep(Duration::from_millis(20)).await;
        }
        !self.runs_step() && self.save(/* is_final */ false).await && !self.runs_step()
    }

    pub(super) fn runs_step(&self) -> bool {
        Arc::strong_count(&self.busy) > 1
    }

    pub(super) fn unless_stopped(&self) -> Result<(), CheckpointError> {
        match self.has_stopped() {
            true => Err(CheckpointError("the task stops at this checkpoint".to_owned())),
            false => Ok(()),
        }
    }
}

impl fmt::Debug for Checkpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}[{}]", self.message.headers.name(), self.message.headers.id)
    }
}
