//! The errors that this crate returns to programs.

use std::path::PathBuf;

use crate::base::outbox::{Obstacle, WriteError};

/// Why a call was not sent.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum SendError {
    /// It cannot be encoded; nothing was sent.
    #[error("the call cannot be encoded: {0}")]
    Encode(String),
    /// The broker did not confirm it; it may or may not have been sent.
    #[error(transparent)]
    Broker(celeriac_broker::Error),
    /// The result store could not prepare for the result; nothing was sent.
    #[error(transparent)]
    Results(#[from] celeriac_results::Error),
}

impl SendError {
    /// Whether the same call may succeed later.
    pub fn is_recoverable(&self) -> bool {
        match self {
            SendError::Encode(_) => false,
            SendError::Broker(error) => error.is_recoverable(),
            SendError::Results(error) => error.is_recoverable(),
        }
    }
}

/// Tells the outbox, which retries the writes at the end of a task, what blocks this one. `None` means no retry.
impl WriteError for SendError {
    fn obstacle(&self) -> Option<Obstacle> {
        match self {
            SendError::Encode(_) => None,
            SendError::Broker(error) => error.obstacle(),
            SendError::Results(error) => error.obstacle(),
        }
    }
}

/// Why the worker's steps (Celery's bootsteps) cannot be ordered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GraphError {
    /// Two steps have the same label.
    #[error("there are two steps named {0}")]
    Twice(&'static str),
    /// A step requires one that does not exist.
    #[error("the step {step} requires {required}, which does not exist")]
    Unknown {
        /// The step.
        step: &'static str,
        /// The label that it requires.
        required: &'static str,
    },
    /// Steps require each other.
    #[error("the step {0} is part of a dependency cycle")]
    Cycle(&'static str),
}

/// Why a worker ended without a shutdown request.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum WorkerError {
    /// The broker cannot be reached or used, and a retry does not help or no retry is left.
    #[error(transparent)]
    Broker(#[from] celeriac_broker::Error),
    /// The steps cannot be ordered.
    #[error(transparent)]
    Steps(#[from] GraphError),
    /// The settings contradict each other.
    #[error("{0}")]
    Settings(String),
    /// The state file cannot be used. Nothing was started, and the file is unchanged.
    #[error("cannot use the statedb {path}: {reason}", path = path.display())]
    StateDb {
        /// The file.
        path: PathBuf,
        /// The reason.
        reason: String,
    },
}
