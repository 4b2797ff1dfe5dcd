//! The error of the monitor and its commands.

use std::io;

/// Why the monitor does not start, or a command has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The options contradict each other, or are unsafe. Nothing was done.
    #[error("{0}")]
    Usage(String),
    /// The file of the history cannot be used. It is unchanged.
    #[error("{path}: {reason}")]
    Open { path: String, reason: String },
    /// The history cannot be read or written. The last change is not stored.
    #[error("the history is not available: {0}")]
    History(#[from] rusqlite::Error),
    /// The address is in use or not permitted.
    #[error("cannot listen on {address}: {error}")]
    Listen { address: String, error: io::Error },
    /// The broker reported an error.
    #[error(transparent)]
    Broker(#[from] celeriac_broker::Error),
    /// The workers could not be asked.
    #[error(transparent)]
    Control(#[from] celeriac::ControlError),
    /// A task may not have been sent.
    #[error(transparent)]
    Send(#[from] celeriac::SendError),
    /// The output cannot be written.
    #[error(transparent)]
    Output(#[from] io::Error),
    /// A worker, the app or the state of a task does not allow it.
    #[error("{0}")]
    Refused(String),
}

impl From<celeriac_limits::Error> for Error {
    fn from(error: celeriac_limits::Error) -> Self {
        Error::Refused(format!("the limit store is not available: {error}"))
    }
}
