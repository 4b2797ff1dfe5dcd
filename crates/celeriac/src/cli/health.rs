//! Publishes the health and the metrics of a worker or a scheduler: `--http` and `--liveness-file`. `probe` reads them.
//!
//! The endpoint and the file are served on the worker's event loop, so a loop that hangs fails the checks.

mod beat;
mod checks;
mod http;
mod liveness_file;
mod options;
pub(super) mod probe;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use celeriac_worker::{ChildProcesses, Monitor, Worker};
use futures_util::FutureExt;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

pub use self::beat::BeatHealth;
use self::checks::Checks;
use self::liveness_file::LivenessFile;
pub use self::options::Options;
use super::error::Error;
use super::node;

/// Serves the health checks of a worker until it is dropped.
pub struct Health {
    checks: Arc<Checks>,
    address: Option<SocketAddr>,
    /// The value of `--liveness-file`, in which `announce` expands `%n` and the like.
    file_pattern: Option<String>,
    file: Option<Arc<LivenessFile>>,
    tasks: JoinSet<()>,
}

impl Health {
    /// Opens the port of `--http`, if that is given. This comes first: probes get an answer while the app is
    /// imported. `given` looks up an option of the command line by its long name.
    ///
    /// # Errors
    /// When an option is invalid, or the address cannot be used.
    pub async fn listen(given: impl Fn(&str) -> Option<String>) -> Result<Self, Error> {
        let checks =
            |timeout, has_http| Checks::Worker(Arc::new(Monitor::new(timeout, has_http)), OnceLock::new());
        Health::open(given, checks).await
    }

    /// Serves the health checks of a scheduler that runs without a worker.
    ///
    /// # Errors
    /// Those of [`listen`](Self::listen) and [`announce`](Self::announce).
    pub async fn of_beat(
        given: impl Fn(&str) -> Option<String>,
        beat: Arc<BeatHealth>,
    ) -> Result<Self, Error> {
        let mut health = Health::open(given, |timeout, _| Checks::Beat(beat, timeout)).await?;
        health.announce(&format!("celerybeat@{}", celeriac_worker::settings::host()))?;
        Ok(health)
    }

    /// Reads the options and starts the endpoint. `checks` gets the liveness timeout, and whether `--http` is given.
    async fn open(
        given: impl Fn(&str) -> Option<String>,
        checks: impl FnOnce(Duration, bool) -> Checks,
    ) -> Result<Self, Error> {
        let Options { http, file, timeout } = Options::read(given)?;
        let checks = Arc::new(checks(timeout, http.is_some()));
        let mut health =
            Health { checks, address: None, file_pattern: file, file: None, tasks: JoinSet::new() };
        if let Some(address) = http {
            let failed = |error| Error::Listen { address, error };
            let listener = TcpListener::bind(address).await.map_err(failed)?;
            health.address = Some(listener.local_addr().map_err(failed)?);
            health.tasks.spawn(http::serve(listener, health.checks.clone()));
        }
        Ok(health)
    }

    /// Logs the address and creates the liveness file, once the worker has its name, its user and its log.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn announce(&mut self, hostname: &str) -> Result<(), Error> {
        if let Some(pattern) = &self.file_pattern {
            let path = node::file_name(pattern, hostname).map_err(Error::Usage)?;
            let file = Arc::new(LivenessFile::create(path.into())?);
            self.tasks.spawn(file.clone().keep_fresh(self.checks.clone()));
            self.file = Some(file);
        }
        if let Some(address) = self.address {
            tracing::info!("Serving health checks and metrics on http://{address}");
        }
        Ok(())
    }

    /// Includes the processes of a pool in the checks.
    pub fn include(&self, children: Arc<dyn ChildProcesses>) {
        if let Checks::Worker(monitor, _) = &*self.checks {
            monitor.include(children);
        }
    }

    /// Adds the metrics of a scheduler to those of the worker.
    pub fn add_metrics<F: Future<Output = String> + Send + 'static>(
        &self,
        fetch: impl Fn() -> F + Send + Sync + 'static,
    ) {
        if let Checks::Worker(_, more) = &*self.checks {
            let _ = more.set(Box::new(move || fetch().boxed()));
        }
    }

    /// Makes a worker report its health and metrics here. Without `--http` and `--liveness-file`, it measures nothing.
    pub fn attach(&self, worker: Worker) -> Worker {
        match &*self.checks {
            Checks::Worker(monitor, _) if !self.tasks.is_empty() => worker.monitor(monitor.clone()),
            _ => worker,
        }
    }
}

impl Drop for Health {
    fn drop(&mut self) {
        if let Some(file) = &self.file {
            file.close();
        }
    }
}
