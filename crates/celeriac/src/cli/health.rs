//! Publishes the health and the metrics of a worker: `--http` and `--liveness-file`. `probe` reads them.
//!
//! Both are driven by the worker's event loop, so a loop that hangs fails the checks.

mod http;
mod liveness_file;
mod options;
pub(super) mod probe;

use std::net::SocketAddr;
use std::sync::Arc;

use celeriac_worker::{ChildProcesses, Monitor, Worker};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use self::liveness_file::LivenessFile;
use self::options::Options;
use super::error::Error;
use super::node;

/// Serves the health checks of a worker until it is dropped.
pub struct Health {
    monitor: Arc<Monitor>,
    address: Option<SocketAddr>,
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
        let Options { http, file, timeout } = Options::read(given)?;
        let monitor = Arc::new(Monitor::new(timeout, http.is_some()));
        let mut health =
            Health { monitor, address: None, file_pattern: file, file: None, tasks: JoinSet::new() };
        if let Some(address) = http {
            let failed = |error| Error::Listen { address, error };
            let listener = TcpListener::bind(address).await.map_err(failed)?;
            health.address = Some(listener.local_addr().map_err(failed)?);
            health.tasks.spawn(http::serve(listener, health.monitor.clone()));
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
            self.tasks.spawn(file.clone().keep_fresh(self.monitor.clone()));
            self.file = Some(file);
        }
        if let Some(address) = self.address {
            tracing::info!("Serving health checks and metrics on http://{address}");
        }
        Ok(())
    }

    /// Includes the processes of a pool in the checks.
    pub fn include(&self, children: Arc<dyn ChildProcesses>) {
        self.monitor.include(children);
    }

    /// Lets a worker report here. Without the options, it checks and measures nothing.
    pub fn attach(&self, worker: Worker) -> Worker {
        if self.tasks.is_empty() { worker } else { worker.monitor(self.monitor.clone()) }
    }
}

impl Drop for Health {
    fn drop(&mut self) {
        if let Some(file) = &self.file {
            file.close();
        }
    }
}
