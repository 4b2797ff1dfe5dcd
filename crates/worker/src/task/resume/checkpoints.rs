//! One run of a resumable task: when its checkpoints are stored, and where it stops.

use std::collections::HashSet;
use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_protocol::codec::{Serializer, encode};
use celeriac_protocol::{TaskHeaders, Value, from_value, repr, to_value};
use celeriac_results::{Error, ResultStore};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};
use uuid::{Uuid, Version};

use super::record::{Record, Store, call_of};
use crate::base::lock::lock;

/// The time between two writes of a cursor.
const INTERVAL: Duration = Duration::from_secs(2);
/// Kubernetes kills a worker 30 s after SIGTERM.
const LONG_STEP: Duration = Duration::from_secs(25);
/// The most steps and loops of a task, and the most bytes of their names and values.
const MAX_NAMES: usize = 1000;
const MAX_SIZE: usize = 256 << 10;

/// Ends a run at a checkpoint: the task is handed over or revoked, or it cannot be resumed as it is written. Return it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct CheckpointError(pub(crate) String);

pub(super) fn misuse(name: &str, reason: impl fmt::Display) -> CheckpointError {
    CheckpointError(format!("{name:?}: {reason}"))
}

/// Why a task stops at a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    Handover,
    Revoked,
    /// A later message of its call is running too, or this run has its outcome.
    Superseded,
}

/// What a message says about earlier runs.
pub(crate) struct Past {
    pub handovers: u32,
    pub is_repeated: bool,
    /// The id under which the call has failed, if an operator has sent it again.
    pub failed: Option<String>,
}

/// Gets the length of the run, and whether that has stored progress.
type Ask = Box<dyn Fn(Duration, bool) -> Option<Stop> + Send + Sync>;

pub(crate) struct Checkpoints {
    headers: Arc<TaskHeaders>,
    call: String,
    has_random_id: bool,
    past: Past,
    /// Locked for each write, so that they keep their order.
    store: tokio::sync::Mutex<Store>,
    ask: Ask,
    began: Instant,
    state: Mutex<State>,
    /// Each step that runs holds a clone of the first, and an open loop one of the second.
    busy: Arc<()>,
    looping: Arc<()>,
}

tokio::task_local!(static WITHIN_STEP: ());

#[derive(Default)]
struct State {
    record: Record,
    names: HashSet<String>,
    /// The number of changes, and up to which one they are stored.
    revision: u64,
    stored: Option<u64>,
    /// Whether this run has finished a step or an item, and whether one of these is stored.
    has_advanced: bool,
    has_progress: bool,
    /// The times in the run of its next write, and at which it could last have stopped.
    store_at: Duration,
    last_chance: Duration,
    has_warned: bool,
    is_failing: bool,
    /// Whether it stores nothing more.
    is_closed: bool,
    stop: Option<Stop>,
}

// A panic leaves nothing of it half changed.
impl RefUnwindSafe for Checkpoints {}
impl UnwindSafe for Checkpoints {}

/// What the worker calls.
impl Checkpoints {
    pub(crate) fn new(headers: Arc<TaskHeaders>, past: Past, store: Arc<dyn ResultStore>, ask: Ask) -> Self {
        let has_random_id =
            Uuid::try_parse(&headers.id).is_ok_and(|id| id.get_version() == Some(Version::Random));
        let call = call_of(&headers);
        let state =
            State { record: Record::new(&call, has_random_id.then_some(&call)), ..State::default() }.into();
        let (store, began, busy) = (Store(store).into(), Instant::now(), Arc::default());
        Checkpoints {
            headers,
            call,
            has_random_id,
            past,
            store,
            ask,
            began,
            state,
            busy,
            looping: Arc::default(),
        }
    }

    /// Reads what earlier runs have stored. Returns why the task does not start, if it is stopped while the store fails.
    pub(crate) async fn load(&self) -> Option<Stop> {
        let Past { is_repeated, failed, .. } = &self.past;
        let is_first = self.message() == (0, 0) && !is_repeated && failed.is_none();
        let read = async || {
            let store = self.store.lock().await;
            Ok(match (store.read(&self.headers.id).await?, failed) {
                ((None, _), Some(failed)) => store.read(failed).await?.0,
                ((_, is_final), _) if is_first && (is_final || !self.has_random_id) => None,
                ((found, _), _) => found.filter(|found| found.call == self.call),
            })
        };
        let found = loop {
            match (self.tolerate("read", read()).await, (self.ask)(self.began.elapsed(), false)) {
                (Some(found), _) => break found,
                (None, _) if is_first => return None,
                (None, None) => sleep(INTERVAL).await,
                (None, stop) => return stop,
            }
        };
        if let Some(mut found) = found {
            found.call.clone_from(&self.call);
            lock(&self.state).record = found;
            tracing::info!("Task {self:?} continues from its checkpoint");
        } else if !is_first {
            tracing::warn!("Task {self:?} has no checkpoint, so it starts from the beginning");
        }
        if let (true, Some(failed)) = (self.save(false).await, failed) {
            self.tolerate("remove", self.store.lock().await.remove(failed)).await;
        }
        None
    }

    pub(crate) fn has_stopped(&self) -> bool {
        lock(&self.state).stop.is_some()
    }

    /// Stores the last checkpoint, and returns why the task has stopped. A thread that runs on stops at its next one.
    pub(crate) async fn end(&self) -> Option<Stop> {
        let stop = lock(&self.state).stop.replace(Stop::Superseded);
        if stop == Some(Stop::Handover) {
            self.change(false, |record| record.handovers = record.handovers.saturating_add(1));
        }
        self.save(false).await;
        stop
    }

    /// Returns whether the store has all checkpoints. `is_final` says that the task has failed.
    pub(crate) async fn save(&self, is_final: bool) -> bool {
        let (store, id) = (self.store.lock().await, &self.headers.id);
        let (mut record, revision, has_advanced, has_written) = match &mut *lock(&self.state) {
            state if state.is_closed => return false,
            state if state.stored == Some(state.revision) && !is_final => return true,
            state => {
                state.is_closed = is_final;
                (state.record.clone(), state.revision, state.has_advanced, state.stored.is_some())
            }
        };
        let cursor = record.step.as_ref().and_then(|name| record.cursors.get(name));
        record.cursor = cursor.map(|key| repr::value(key).chars().take(200).collect());
        record.message = self.message();
        let write = async {
            let (found, was_final) = store.read(id).await?;
            let is_later = |found: Record| found.call == self.call && found.message > self.message();
            if has_written && self.has_random_id && found.is_some_and(is_later) {
                let state = &mut *lock(&self.state);
                (state.stop, state.is_closed) = (Some(Stop::Superseded), true);
                return Ok(false);
            }
            if was_final {
                store.remove(id).await?; // a store never replaces it
            }
            store.write(id, &record, is_final).await?;
            let state = &mut *lock(&self.state);
            (state.stored, state.has_progress) = (Some(revision), has_advanced);
            (state.is_failing, state.store_at) = (false, self.began.elapsed() + INTERVAL);
            Ok(state.revision == revision)
        };
        self.tolerate("store", write).await == Some(true)
    }

    /// A replacement has the same id, and may have started.
    pub(crate) async fn remove(&self) {
        let (store, id) = (self.store.lock().await, &self.headers.id);
        let remove = async {
            match store.read(id).await? {
                (Some(found), false) if found.call == self.call => store.remove(id).await,
                _ => Ok(()),
            }
        };
        self.tolerate("remove", remove).await;
    }

    /// A task goes on without its store, and spends at most a fifth of its time on attempts.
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

    fn message(&self) -> (u32, u32) {
        (self.headers.retries, self.past.handovers)
    }
}

/// What the task calls.
impl Checkpoints {
    pub(crate) async fn step<T: Serialize + DeserializeOwned, E>(
        &self,
        name: &str,
        work: impl Future<Output = Result<T, E>>,
    ) -> Result<Result<T, E>, CheckpointError> {
        let read = |value| from_value(value).map(Ok).map_err(|error| misuse(name, error));
        if let Some(value) = self.begin(name, |record| record.steps.get(name).cloned())? {
            return read(value);
        }
        self.checkpoint(false).await?;
        let _busy = self.busy.clone();
        let value = match WITHIN_STEP.scope((), work).await {
            Ok(value) => to_value(&value).map_err(|error| misuse(name, error))?,
            Err(error) => return Ok(Err(error)),
        };
        self.check_size(name, &value)?;
        self.change(true, |record| {
            record.steps.insert(name.to_owned(), value.clone());
            record.step = Some(name.to_owned());
        });
        self.checkpoint(true).await?;
        read(value)
    }

    pub(crate) fn idempotency_key(&self, name: &str) -> String {
        format!("{}:{name}", lock(&self.state).record.key)
    }

    pub(crate) async fn start_over(&self) -> Result<(), CheckpointError> {
        self.unless_stopped()?;
        self.change(false, |record| *record = Record::new(&self.call, None));
        if !self.save(false).await && !lock(&self.state).is_closed {
            return Err(CheckpointError(
                "cannot discard the checkpoints while the result store fails".to_owned(),
            ));
        }
        lock(&self.state).is_closed = true;
        Ok(())
    }

    /// Returns the cursor or null, and what the loop holds while it is open. One that has ended before gets nothing.
    pub(super) fn begin_loop(&self, name: &str) -> Result<(Value, Option<Arc<()>>), CheckpointError> {
        let begun = self.begin(name, |record| {
            let cursor = record.cursors.get(name).cloned().unwrap_or(Value::Null);
            (cursor, record.loops.get(name).is_none().then(|| self.looping.clone()))
        })?;
        if Arc::strong_count(&self.busy) > 1 {
            Err(misuse(name, "a loop cannot run beside a step"))
        } else {
            Ok(begun)
        }
    }

    /// Takes a name, and reads what earlier runs have stored.
    fn begin<T>(&self, name: &str, read: impl FnOnce(&Record) -> T) -> Result<T, CheckpointError> {
        self.unless_stopped()?;
        // A later run skips the outer one, and so could not tell which names that has taken.
        if Arc::strong_count(&self.looping) > 1 || WITHIN_STEP.try_with(|()| ()).is_ok() {
            return Err(misuse(name, "steps and loops cannot be nested; drop a loop that is left early"));
        }
        let state = &mut *lock(&self.state);
        if state.names.len() >= MAX_NAMES {
            return Err(misuse(
                name,
                format!("a task has at most {MAX_NAMES} steps and loops; use each for items"),
            ));
        }
        match state.names.insert(name.to_owned()) {
            true => Ok(read(&state.record)),
            false => Err(misuse(name, "the name is used twice")),
        }
    }

    pub(super) fn check_size(&self, name: &str, added: &Value) -> Result<(), CheckpointError> {
        let all = to_value(&(&lock(&self.state).record, name, added)).map_err(|error| misuse(name, error))?;
        match encode(&all, Serializer::Json, None).map_err(|error| misuse(name, error))?.data.len() {
            ..=MAX_SIZE => Ok(()),
            _ => Err(misuse(
                name,
                format!("the checkpoints exceed {MAX_SIZE} bytes; keep large data elsewhere"),
            )),
        }
    }

    pub(super) fn change(&self, is_progress: bool, change: impl FnOnce(&mut Record)) {
        let state = &mut *lock(&self.state);
        change(&mut state.record);
        state.revision += 1;
        state.has_advanced |= is_progress;
    }

    /// The task is before a step or an item, where it may stop; or at the end of a step or a loop.
    pub(super) async fn checkpoint(&self, is_end: bool) -> Result<(), CheckpointError> {
        self.unless_stopped()?;
        let (now, is_between) = (self.began.elapsed(), || Arc::strong_count(&self.busy) == 1);
        let (is_due, is_failing, has_advanced) = {
            let state = &mut *lock(&self.state);
            let gap = now.saturating_sub(state.last_chance);
            if gap > LONG_STEP && !std::mem::replace(&mut state.has_warned, true) {
                let (seconds, name) = (gap.as_secs(), state.record.step.as_deref().unwrap_or_default());
                tracing::warn!(
                    "Task {self:?} could not stop for {seconds} s, up to {name:?}: a deploy may not wait so long"
                );
            }
            state.last_chance = if is_between() { now } else { state.last_chance };
            (now >= state.store_at, state.is_failing, state.has_advanced)
        };
        let is_stored = (is_due || is_end && !is_failing) && self.save(false).await;
        let has_progress = lock(&self.state).has_progress;
        let mut stop = (self.ask)(now, has_progress).filter(|_| !is_end);
        if stop == Some(Stop::Handover) {
            let can_stop =
                has_advanced && is_between() && (is_stored || !is_failing && self.save(false).await);
            stop = stop.filter(|_| can_stop && is_between());
        }
        stop.inspect(|stop| _ = lock(&self.state).stop.get_or_insert(*stop));
        self.unless_stopped()
    }

    fn unless_stopped(&self) -> Result<(), CheckpointError> {
        if self.has_stopped() {
            Err(CheckpointError("the task stops at this checkpoint".to_owned()))
        } else {
            Ok(())
        }
    }
}

impl fmt::Debug for Checkpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}[{}]", self.headers.name(), self.headers.id)
    }
}
