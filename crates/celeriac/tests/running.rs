//! A worker that runs beside the code that talks to it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use celeriac::worker::Counters;
use celeriac::{App, AppBuilder, Settings, Shutdown, ShutdownHandle, WorkerError};
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// How long anything may take.
pub(crate) const DEADLINE: Duration = Duration::from_secs(60);
/// How long the first question waits for a worker that may not have started yet. Each further one waits longer.
const ATTEMPT: Duration = Duration::from_millis(200);

/// An app with the task `add`, on a broker and a result store in memory.
pub(crate) fn in_memory(name: &str) -> AppBuilder {
    let url = format!("memory://{name}");
    App::builder(name).broker(&url).result_backend(url).task(crate::tasks::add)
}

/// A worker in this process.
pub(crate) struct Running {
    shutdown: ShutdownHandle,
    pub(crate) counters: Arc<Counters>,
    worker: JoinHandle<Result<(), WorkerError>>,
}

impl Running {
    /// Starts a worker with the app's settings and waits until it answers.
    pub(crate) async fn start(app: &App, hostname: &str) -> Result<Self> {
        Self::start_with(app, Settings { hostname: hostname.to_owned(), ..app.settings().clone() }).await
    }

    /// Starts a worker with other settings and waits until it answers.
    pub(crate) async fn start_with(app: &App, settings: Settings) -> Result<Self> {
        let (node, mut wait) = (settings.hostname.clone(), ATTEMPT);
        let worker = app.worker_with(settings);
        let (shutdown, counters) = (worker.shutdown_handle(), worker.counters());
        let worker = tokio::spawn(worker.run());
        let answer = async {
            while app.control().destination([node.clone()]).timeout(wait).ping().await?.is_empty() {
                wait += ATTEMPT;
                anyhow::ensure!(!worker.is_finished(), "the worker ended");
                tokio::task::yield_now().await;
            }
            anyhow::Ok(())
        };
        timeout(DEADLINE, answer).await.context("the worker does not answer")??;
        Ok(Running { shutdown, counters, worker })
    }

    /// Has the worker finish its tasks, and waits for its end.
    pub(crate) async fn stop(self) -> Result<()> {
        self.shutdown.request(Shutdown::Warm);
        self.ended().await
    }

    /// Waits until the worker has ended.
    pub(crate) async fn ended(self) -> Result<()> {
        Ok(timeout(DEADLINE, self.worker).await.context("the worker does not end")???)
    }
}
