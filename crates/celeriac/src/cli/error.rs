//! The errors of the command line, with their advice and their exit codes.

use std::io;
use std::net::SocketAddr;
use std::path::Path;

/// Why a command failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The command line is invalid; nothing was done.
    #[error("{0}")]
    Usage(String),
    /// The settings are invalid; nothing was done.
    #[error(transparent)]
    Config(#[from] crate::ConfigError),
    /// The broker reported an error.
    #[error(transparent)]
    Broker(#[from] celeriac_broker::Error),
    /// The task was not sent.
    #[error(transparent)]
    Send(#[from] crate::SendError),
    /// There is no result.
    #[error(transparent)]
    Result(#[from] crate::ResultError),
    /// A live worker holds the pidfile; nothing was done.
    #[error("Pidfile ({path}) already exists.\nSeems we're already running? (pid: {pid})")]
    PidLocked {
        /// The pidfile.
        path: String,
        /// The process id in it.
        pid: i32,
    },
    /// A file cannot be used.
    #[error("{path}: {error}")]
    File {
        /// The file.
        path: String,
        /// Why.
        error: io::Error,
    },
    /// A system call failed.
    #[error("{what}: {error}")]
    System {
        /// What was tried.
        what: &'static str,
        /// Why.
        error: io::Error,
    },
    /// The address of `--http` cannot be used; the worker has not started.
    #[error("--http: cannot listen on {address}: {error}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// Why.
        error: io::Error,
    },
    /// A worker has failed a health check, or has not answered it.
    #[error("{address}: {error}")]
    Probe {
        /// The worker's endpoint.
        address: SocketAddr,
        /// Why.
        error: io::Error,
    },
    /// The schema in PostgreSQL cannot be used as it is.
    #[error("{0}")]
    NotReady(String),
    /// No worker answered.
    #[error("No nodes replied within time constraint")]
    NoNodes,
    /// The workers could not be asked.
    #[error(transparent)]
    Control(#[from] crate::ControlError),
    /// The user declined; nothing was done.
    #[error("Aborted!")]
    Aborted,
}

impl Error {
    /// A file cannot be used.
    pub fn file(path: &Path, error: io::Error) -> Self {
        Error::File { path: path.display().to_string(), error }
    }

    /// A system call failed.
    pub fn system(what: &'static str, error: io::Error) -> Self {
        Error::System { what, error }
    }

    /// An option that may help.
    pub fn advice(&self) -> Option<&'static str> {
        use celeriac_broker::Error::Connect;
        use celeriac_results::Error as Results;

        let results = |error: &Results| match error {
            Results::Disabled => Some("Set one with --result-backend URL or CELERY_RESULT_BACKEND."),
            Results::Unavailable { .. } => Some(
                "Check that the result backend is running, or set another with --result-backend URL \
                 or CELERY_RESULT_BACKEND.",
            ),
            _ => None,
        };
        match self {
            Error::Broker(Connect { .. })
            | Error::Send(crate::SendError::Broker(Connect { .. }))
            | Error::Control(crate::ControlError::Broker(Connect { .. })) => Some(
                "Check that the broker is running, or set another with -b URL (before the command) or \
                 CELERY_BROKER_URL.",
            ),
            Error::Send(crate::SendError::Results(error))
            | Error::Result(crate::ResultError::Store(error))
            | Error::Config(crate::ConfigError::Results(error)) => results(error),
            Error::Probe { error, .. } if error.kind() == io::ErrorKind::ConnectionRefused => {
                Some("Is the worker running, and was it started with --http?")
            }
            _ => None,
        }
    }

    /// The exit code, as Celery's (`celery/platforms.py`, `EX_*`; click's 2 for usage).
    pub fn exit_code(&self) -> u8 {
        match self {
            Error::Usage(_) => 2,
            Error::NoNodes | Error::Control(_) => 69,
            Error::PidLocked { .. } => 73,
            _ => 1,
        }
    }
}
