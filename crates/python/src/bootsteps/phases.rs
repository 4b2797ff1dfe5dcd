//! Takes the service through the phases of the app's steps, and a new service back to the current phase.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use celeriac_protocol::{Map, Value};
use celeriac_worker::Shutdown;
use tokio::time::sleep;

use super::calls::Calls;
use crate::host::{HostError, Service};
use crate::pool::ZygoteSupervisor;

/// How long the steps may take to stop. Celery waits without a limit.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);
/// The same after a cold shutdown was requested.
const COLD_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to check that the service with the steps is still the current one.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The parent's side of `python/celeriac/steps.py`.
pub struct Phases {
    pub supervisor: Arc<ZygoteSupervisor>,
    pub calls: Arc<Calls>,
    pub ignores_unsupported: bool,
    /// Whether the consumer steps should run.
    pub is_connected: AtomicBool,
}

impl Phases {
    /// Returns when the service has carried out a phase. A step may take any time to start, as in Celery.
    pub async fn enter(&self, phase: &str, arguments: Map) -> Result<Value, HostError> {
        self.supervisor.service().await?.steps(phase, &arguments).await
    }

    /// Carries out a phase that stops steps, and gives up on steps that hang.
    pub async fn enter_in_time(&self, phase: &str, arguments: Map) {
        let cold = async {
            self.calls.shutdown.reached(Shutdown::Cold).await;
            sleep(COLD_TIMEOUT).await;
        };
        let error = tokio::select! {
            entered = self.enter(phase, arguments) => entered.err(),
            () = sleep(STOP_TIMEOUT) => Some(HostError::Busy),
            () = cold => Some(HostError::Busy),
        };
        if let Some(error) = error {
            tracing::error!("The app's bootsteps have not stopped: {error}");
        }
    }

    /// Starts the steps that should run now, and returns their service.
    pub async fn start(&self) -> Result<Weak<Service>, HostError> {
        let service = self.supervisor.service().await?;
        let arguments = Map::from_iter([("ignore_unsupported", Value::from(self.ignores_unsupported))]);
        service.steps("start", &arguments).await?;
        if self.is_connected.load(Ordering::Acquire) {
            service.steps("connected", &Map::new()).await?;
        }
        Ok(Arc::downgrade(&service))
    }

    /// Starts the steps again whenever their service has died or was replaced, until the worker shuts down.
    pub async fn supervise(self: Arc<Self>, mut running: Weak<Service>) {
        loop {
            sleep(CHECK_INTERVAL).await;
            if self.is_shutting_down() {
                return;
            }
            let current = self.supervisor.service().await;
            if current.is_ok_and(|current| !running.ptr_eq(&Arc::downgrade(&current))) {
                tracing::error!("The service process has ended: the app's bootsteps start again");
                running = self.start().await.unwrap_or_default();
            }
        }
    }

    pub fn is_shutting_down(&self) -> bool {
        self.calls.shutdown.current() != Shutdown::No
    }
}
