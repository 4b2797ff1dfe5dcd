//! The two steps of the worker that stand for the app's blueprints.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use celeriac_broker::Error;
use celeriac_protocol::{Map, Value};
use celeriac_worker::{Consumer, Shutdown, Step};

use super::phases::Phases;

/// `app.steps['worker']`. These steps start once and outlive connections.
pub struct WorkerSteps {
    phases: Arc<Phases>,
    has_steps: bool,
    state: State,
}

#[derive(PartialEq)]
enum State {
    Stopped,
    Running,
    Closing,
}

/// `app.steps['consumer']`. These steps start with each connection, before the first task is received.
pub struct ConsumerSteps(pub Arc<Phases>);

impl WorkerSteps {
    /// Without steps, this only lets signal receivers and remote control commands call the worker.
    pub fn new(phases: Arc<Phases>, has_steps: bool) -> Self {
        WorkerSteps { phases, has_steps, state: State::Stopped }
    }
}

#[async_trait]
impl Step for WorkerSteps {
    fn label(&self) -> &'static str {
        "WorkerSteps"
    }

    fn precedes(&self) -> Option<&'static str> {
        Some("Connection")
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        self.phases.calls.bind(consumer);
        if self.has_steps && self.state == State::Stopped {
            self.state = State::Running;
            match self.phases.start().await {
                Ok(service) => drop(tokio::spawn(self.phases.clone().supervise(service))),
                Err(error) => {
                    tracing::error!("Unrecoverable error: the app's bootsteps have not started: {error}");
                    self.phases.calls.exit(1, Shutdown::Warm);
                }
            }
            hold_at_shutdown(&self.phases).await;
        }
        Ok(())
    }

    async fn quiet(&mut self) {
        if self.state == State::Running {
            self.state = State::Closing;
            // Waiting here would let prefetched tasks start.
            let phases = self.phases.clone();
            tokio::spawn(async move { phases.enter("close", Map::new()).await });
        }
    }

    async fn stop(&mut self) {
        if self.state == State::Closing {
            self.state = State::Stopped;
            let is_cold = self.phases.calls.shutdown.current() > Shutdown::Warm;
            self.phases.enter_in_time("stop", Map::from_iter([("cold", Value::from(is_cold))])).await;
        }
    }
}

#[async_trait]
impl Step for ConsumerSteps {
    fn label(&self) -> &'static str {
        "ConsumerSteps"
    }

    fn precedes(&self) -> Option<&'static str> {
        Some("Tasks")
    }

    async fn start(&mut self, _: &Arc<Consumer>) -> Result<(), Error> {
        self.0.is_connected.store(true, Ordering::Release);
        // If the service has died, `Phases::supervise` starts the steps in the next one.
        let _ = self.0.enter("connected", Map::new()).await;
        hold_at_shutdown(&self.0).await;
        Ok(())
    }

    async fn stop(&mut self) {
        if self.0.is_connected.swap(false, Ordering::AcqRel) && !self.0.is_shutting_down() {
            self.0.enter_in_time("disconnected", Map::new()).await;
        }
    }
}

/// Keeps later steps from starting after a step has failed. The worker cancels its start at a shutdown.
async fn hold_at_shutdown(phases: &Phases) {
    if phases.is_shutting_down() {
        std::future::pending::<()>().await;
    }
}
