//! The interface of steps, the parts of a worker that start and stop in order (`celery/bootsteps.py`).

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::Error;

use super::consumer::Consumer;

/// A part of the worker. All steps have the same contract:
///
/// - `start` is called when all required steps run, and again after each reconnect.
/// - `quiet` stops taking new work. Running work goes on.
/// - `stop` releases everything, and returns when that is done. It may be called at any time, also before
///   `start` and more than once.
#[async_trait]
pub trait Step: Send {
    /// Its unique name in logs and in the graph.
    fn label(&self) -> &'static str;

    /// The labels of the steps that start before it and stop after it.
    fn requires(&self) -> &'static [&'static str] {
        &[]
    }

    /// The label of the step that it starts right before, as far as the required steps allow. By default, a
    /// step of the program starts after all built-in ones. With `celeriac_control_url`, the steps that use that
    /// broker start together at the place of the first, and restart without the others.
    fn precedes(&self) -> Option<&'static str> {
        None
    }

    /// The names of the transports that it supports; `None` for all. With `celeriac_control_url`, the transport
    /// of that URL counts.
    fn compatible_transports(&self) -> Option<&'static [&'static str]> {
        None
    }

    /// Whether this worker has the step, if the transport is compatible.
    fn include(&self, _consumer: &Consumer) -> Include {
        Include::Yes
    }

    /// Starts the step.
    ///
    /// # Errors
    /// When the broker is lost or refuses something. The earlier steps are stopped, and all start again
    /// later.
    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error>;

    /// Stops taking new work.
    async fn quiet(&mut self) {}

    /// Stops the step.
    async fn stop(&mut self);
}

/// Whether a worker has a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Include {
    /// It has the step.
    Yes,
    /// It does not have the step, for this reason.
    No(String),
}

impl Include {
    /// `Yes` if the condition holds, else `No` with this reason.
    pub fn when(condition: bool, otherwise: &str) -> Self {
        if condition { Include::Yes } else { Include::No(otherwise.to_owned()) }
    }
}
