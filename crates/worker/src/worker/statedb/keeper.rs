//! Loads the state file (`--statedb`), and saves changes on its own thread. The file has the logical clock, the revoked
//! ids, the revoked *stamps* (Celery's stamped headers), and the number of runs of each task.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use tokio::sync::oneshot;

use super::file::{File, Saved};
use crate::acks::AckHistory;
use crate::base::log_target;
use crate::base::wall::now;
use crate::error::WorkerError;
use crate::shared::Consumer;

/// The time between two saves.
const INTERVAL: Duration = Duration::from_secs(1);

/// The thread that saves changes.
pub(crate) struct StateDb {
    end: Sender<()>,
    ended: oneshot::Receiver<()>,
}

impl StateDb {
    /// Loads a file, and keeps it up to date.
    pub(crate) async fn start(consumer: Arc<Consumer>, file: File) -> Result<Self, WorkerError> {
        let path = consumer.settings.statedb.clone();
        let (end, is_over) = channel();
        let (ending, ended) = oneshot::channel();
        let starting = move || {
            load(&consumer, &file)?;
            let keeping = move || {
                keep(consumer, file, &is_over);
                let _ = ending.send(());
            };
            let thread = std::thread::Builder::new().name("celeriac-statedb".to_owned());
            thread.spawn(keeping).map_err(|error| error.to_string())
        };
        blocking(path.as_deref(), starting).await?;
        Ok(StateDb { end, ended })
    }

    /// Saves the last changes.
    pub(crate) async fn close(self) {
        drop(self.end);
        let _ = self.ended.await;
    }
}

/// Opens the state file, if there is one, and the file of acknowledgements beside it.
pub(crate) async fn open(path: Option<&Path>) -> Result<Option<(File, AckHistory)>, WorkerError> {
    let Some(named) = path.map(Path::to_owned) else { return Ok(None) };
    let opening = move || {
        let file = File::open(&named)?;
        let beside = named.with_added_extension("acknowledged");
        let acknowledged =
            AckHistory::open(&beside).map_err(|error| format!("{}: {error}", beside.display()))?;
        Ok((file, acknowledged))
    };
    blocking(path, opening).await.map(Some)
}

async fn blocking<T: Send + 'static>(
    path: Option<&Path>,
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, WorkerError> {
    let done = tokio::task::spawn_blocking(work).await;
    let wrong = |reason| WorkerError::StateDb { path: path.unwrap_or(Path::new("")).to_owned(), reason };
    done.unwrap_or_else(|panic| Err(panic.to_string())).map_err(wrong)
}

fn load(consumer: &Consumer, file: &File) -> Result<(), String> {
    let loaded = file.load().map_err(|error| error.to_string())?;
    // As in Celery, the logical clock continues one tick after its saved value.
    consumer.clock().adjust(loaded.clock);
    let now = now();
    if !loaded.ids.is_empty() {
        consumer.revokes.change_ids(|revoked| {
            for (id, revoked_at) in &loaded.ids {
                // If the clock was set back, a task must not stay revoked forever.
                let revoked_at = revoked_at.min(now);
                if revoked.lasts(id, now - revoked_at) {
                    revoked.add(id, revoked_at);
                }
            }
        });
    }
    if !loaded.stamps.is_empty() {
        consumer.revokes.add_stamps(loaded.stamps);
    }
    let mut total = 0_u64;
    for (name, count) in loaded.runs {
        if let Some(task) = consumer.tasks.get(&name) {
            task.runs.fetch_add(count, Ordering::Relaxed);
            total = total.saturating_add(count);
        }
    }
    consumer.counters.started.add(total);
    Ok(())
}

/// Saves changes until the channel is closed. It owns the consumer, so that is dropped before `close` returns.
fn keep(consumer: Arc<Consumer>, mut file: File, is_over: &Receiver<()>) {
    let mut saved = Saved::default();
    let mut failed = false;
    loop {
        let waited = is_over.recv_timeout(INTERVAL);
        consumer.requests.acknowledged.trim(); // compacts the file of acknowledgements
        match file.save(&consumer, &mut saved) {
            Ok(()) => failed = false,
            // It is tried again, but only logged once.
            Err(error) if !std::mem::replace(&mut failed, true) => {
                tracing::error!(target: log_target::STATEDB, "cannot write the statedb: {error}");
            }
            Err(_) => {}
        }
        if waited != Err(RecvTimeoutError::Timeout) {
            return;
        }
    }
}
