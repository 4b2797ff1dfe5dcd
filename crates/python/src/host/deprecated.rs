//! The released names of the three parts that are one [`MainProcess`] now.

use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::error::{HostError, StartError};
use super::main_process::MainProcess;
use super::start::Started;

/// The process that has imported the app.
#[deprecated(since = "0.2.0", note = "use `MainProcess`")]
pub type Zygote = MainProcess;

/// The process that runs the app's receivers, bootsteps and commands.
#[deprecated(since = "0.2.0", note = "use `MainProcess`")]
pub type Service = MainProcess;

/// What the pool and the rest of the worker share of these processes.
#[deprecated(since = "0.2.0", note = "use `MainProcess`")]
pub type ZygoteSupervisor = MainProcess;

/// Starts another process for the app. It is never called: as in Celery, a worker ends with its main process.
#[deprecated(since = "0.2.0", note = "a worker ends with its main process")]
pub type Revive = Box<dyn Fn() -> BoxFuture<'static, Result<Started, StartError>> + Send + Sync>;

impl MainProcess {
    /// Shares a main process.
    #[deprecated(since = "0.2.0", note = "use `Arc::new`")]
    #[expect(deprecated, reason = "the released signature")]
    pub fn new(main: MainProcess, _revive: Revive) -> Arc<Self> {
        Arc::new(main)
    }

    /// Another handle of this process.
    ///
    /// # Errors
    /// [`HostError::Gone`].
    #[deprecated(since = "0.2.0", note = "the main process takes these requests itself")]
    pub async fn service(&self) -> Result<MainProcess, HostError> {
        self.ping().await.map(|()| self.clone())
    }
}
