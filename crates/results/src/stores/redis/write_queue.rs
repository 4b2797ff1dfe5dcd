//! Keeps results in memory while Redis is unavailable, and writes them in their order when it is back.
//!
//! ```text
//!  write, hold ── if the queue is empty ──▶ Redis
//!       │ the queue is not empty, or Redis does not answer `hold` within a second
//!       ▼
//!     queue ── a task: single results until Redis answers, then up to 256 at once ──▶ Redis
//! ```
//!
//! The task that empties the queue ends with the runtime that spawned it. Callers that wait notice it, and
//! spawn it again.

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::batcher::Batcher;
use super::writer::{EncodedState, Writer};
use crate::Error;

/// The limits of the queue. Above them, callers wait.
const MAX_COUNT: usize = 10_000;
const MAX_BYTES: usize = 64 << 20;
/// The approximate memory for a result besides its data, in bytes.
const OVERHEAD: usize = 256;
/// The time that [`WriteQueue::hold`] waits for Redis before the result is queued.
const HOLD_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of results that are written at once.
const MAX_BATCH_SIZE: usize = 256;
/// The time for writing the rest of the queue when the store is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// The results that are not written yet. No result overtakes another one, because the states of a task must
/// be written in their order.
pub(super) struct WriteQueue {
    writer: Arc<Batcher<Writer>>,
    state: Mutex<State>,
    /// Notified when there is more space in the queue, and when the task must be spawned again.
    progress: Notify,
    /// Whether a task empties the queue.
    is_draining: AtomicBool,
    /// Notified when the task was aborted by the end of its runtime.
    aborted: Notify,
}

#[derive(Default)]
struct State {
    queue: VecDeque<Entry>,
    bytes: usize,
    task: Option<JoinHandle<()>>,
    is_closed: bool,
}

struct Entry {
    state: Arc<EncodedState>,
    /// Tells the caller that the result was written. `None` if the caller does not wait.
    written: Option<oneshot::Sender<Result<(), Error>>>,
}

impl WriteQueue {
    pub(super) fn new(writer: Writer) -> Arc<Self> {
        Arc::new(WriteQueue {
            writer: Batcher::new(writer),
            state: Mutex::default(),
            progress: Notify::new(),
            is_draining: AtomicBool::new(false),
            aborted: Notify::new(),
        })
    }

    /// Writes a result, and waits until it is written.
    pub(super) async fn write(self: &Arc<Self>, state: EncodedState) -> Result<(), Error> {
        if self.is_empty() {
            return self.writer.write(&state).await;
        }
        let (sender, mut written) = oneshot::channel();
        self.push(Entry { state: Arc::new(state), written: Some(sender) });
        loop {
            let aborted = self.aborted.notified();
            tokio::pin!(aborted);
            aborted.as_mut().enable();
            self.ensure_draining();
            tokio::select! {
                answer = &mut written => {
                    return answer.unwrap_or_else(|_| Err(self.writer.batch.connection.closed()));
                }
                () = aborted => {}
            }
        }
    }

    /// Writes a result, and waits until it is written or in the queue.
    pub(super) async fn hold(self: &Arc<Self>, mut state: EncodedState) -> Result<(), Error> {
        if self.is_empty() {
            match timeout(HOLD_TIMEOUT, self.writer.write(&state)).await {
                Ok(Err(error)) if error.is_recoverable() => {}
                Ok(answer) => return answer,
                Err(_) => {}
            }
        }
        loop {
            let progress = self.progress.notified();
            tokio::pin!(progress);
            progress.as_mut().enable();
            self.ensure_draining();
            {
                let state = self.lock();
                if state.is_closed {
                    return Err(self.writer.batch.connection.closed());
                }
                if state.queue.len() < MAX_COUNT && state.bytes < MAX_BYTES {
                    break;
                }
            }
            progress.await;
        }
        state.may_be_outdated |= !state.is_final;
        self.push(Entry { state: Arc::new(state), written: None });
        self.ensure_draining();
        Ok(())
    }

    /// Tries to write the rest of the queue. The results that remain are lost, which is logged.
    pub(super) async fn close(self: &Arc<Self>) {
        let task = {
            let mut state = self.lock();
            state.is_closed = true;
            state.task.take()
        };
        if let Some(task) = task {
            // The runtime of the task may be blocked or ended already, so this one continues.
            task.abort();
            let _ = timeout(HOLD_TIMEOUT, task).await;
            let _ = timeout(CLOSE_TIMEOUT, self.clone().drain()).await;
        }
        let rest: Vec<_> = self.lock().queue.drain(..).collect();
        let error = self.writer.batch.connection.closed();
        rest.into_iter().for_each(|entry| entry.fail(&error));
        self.progress.notify_waiters();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lock().queue.is_empty()
    }

    fn push(self: &Arc<Self>, entry: Entry) {
        let mut state = self.lock();
        if state.is_closed {
            return entry.fail(&self.writer.batch.connection.closed());
        }
        state.bytes += entry.size();
        state.queue.push_back(entry);
    }

    /// Spawns the task that empties the queue, if it is needed and does not run.
    fn ensure_draining(self: &Arc<Self>) {
        let mut state = self.lock();
        if state.is_closed || state.queue.is_empty() || self.is_draining.swap(true, Relaxed) {
            return;
        }
        tracing::warn!(
            "Results wait in memory for {}, which is unavailable",
            self.writer.batch.connection.display_url()
        );
        let task = DrainTask { queue: Arc::clone(self), is_done: false };
        state.task = Some(tokio::spawn(task.run()));
    }

    /// Writes results until the queue is empty: one at a time while Redis is unavailable, then many at once.
    async fn drain(self: Arc<Self>) {
        let (mut size, mut retries, mut written) = (1, 0, 0);
        let retry = self.writer.batch.settings.retry;
        loop {
            let batch = self.next_batch(size);
            if batch.is_empty() {
                if written > 0 {
                    tracing::info!("Stored all {written} waiting results");
                }
                return;
            }
            let writes = batch.iter().map(|state| self.writer.write(state));
            let answers = join_all(writes).await;
            // Everything after the first result that must be retried remains in the queue, to keep the order.
            let done = answers.iter().take_while(|answer| !answer.as_ref().is_err_and(Error::is_recoverable));
            let done = done.count();
            written += done;
            match answers.get(done) {
                None => (size, retries) = ((size * 2).min(MAX_BATCH_SIZE), 0),
                Some(_) if done > 0 => size = 1,
                Some(Err(error)) if retry.is_over(retries) => {
                    let error = error.clone();
                    self.remove(1).into_iter().for_each(|entry| entry.fail(&error));
                    retries = 0;
                }
                Some(answer) => {
                    size = 1;
                    let pause = retry.pause(retries);
                    retries = retries.saturating_add(1);
                    if let Err(error) = answer {
                        let count = self.lock().queue.len();
                        let pause = pause.as_secs_f64();
                        tracing::warn!(
                            "{count} results wait in memory, retry {retries} in {pause:.2}s: {error}"
                        );
                    }
                    tokio::time::sleep(pause).await;
                }
            }
            for (entry, answer) in self.remove(done).into_iter().zip(answers) {
                match answer {
                    Ok(()) => entry.reply(Ok(())),
                    Err(error) => entry.fail(&error),
                }
            }
        }
    }

    /// The first results of the queue, at most one for each task. They remain in the queue.
    fn next_batch(&self, size: usize) -> Vec<Arc<EncodedState>> {
        let state = self.lock();
        let mut ids = HashSet::new();
        let batch = state.queue.iter().take(size).take_while(|entry| ids.insert(entry.state.id.as_str()));
        let batch: Vec<_> = batch.map(|entry| Arc::clone(&entry.state)).collect();
        if batch.is_empty() {
            // With the lock held, so that the next result spawns a new task.
            self.is_draining.store(false, Relaxed);
        }
        batch
    }

    fn remove(&self, count: usize) -> Vec<Entry> {
        let mut state = self.lock();
        let count = count.min(state.queue.len());
        let removed: Vec<_> = state.queue.drain(..count).collect();
        state.bytes -= removed.iter().map(Entry::size).sum::<usize>();
        drop(state);
        self.progress.notify_waiters();
        removed
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The task that empties the queue.
struct DrainTask {
    queue: Arc<WriteQueue>,
    is_done: bool,
}

impl DrainTask {
    async fn run(mut self) {
        self.queue.clone().drain().await;
        self.is_done = true;
    }
}

impl Drop for DrainTask {
    /// If the runtime ends before the task is done, this wakes the callers, so that one of them spawns it
    /// again. It must not take the lock: a runtime that is ending drops tasks while they are spawned, and the
    /// lock is held then.
    fn drop(&mut self) {
        if !self.is_done {
            self.queue.is_draining.store(false, Relaxed);
            self.queue.aborted.notify_waiters();
            self.queue.progress.notify_waiters();
        }
    }
}

impl Entry {
    fn size(&self) -> usize {
        self.state.id.len() + self.state.data.len() + OVERHEAD
    }

    fn reply(self, answer: Result<(), Error>) {
        if let Some(written) = self.written {
            let _ = written.send(answer);
        }
    }

    /// Reports that the result will never be written: to the caller if it waits, or else in the log.
    fn fail(self, error: &Error) {
        if self.written.is_none() {
            tracing::error!("The result of {} is lost: {error}", self.state.id);
        }
        self.reply(Err(error.clone()));
    }
}
