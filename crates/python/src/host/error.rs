//! Errors of the Python processes.

use std::io;
use std::path::PathBuf;

use super::marshal::MarshalError;

/// Why the main process has not started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Neither the option nor the environment names an interpreter.
    #[error("no Python found: {0}")]
    NoPython(String),
    /// The interpreter could not be run.
    #[error("cannot run {0}: {1}")]
    Spawn(PathBuf, io::Error),
    /// The app did not start. Python has printed the reason to standard error, as Celery does.
    #[error("the app did not start (exit code {code}): {text}")]
    Ended {
        /// The exit code that Celery would have used; a signal is negative.
        code: i32,
        /// For logs; empty when Python exited without a reason.
        text: String,
    },
    /// The process has started, but communication with it has failed. It has been killed.
    #[error(transparent)]
    Host(#[from] HostError),
}

/// Why communication with a process has failed.
#[derive(Debug, thiserror::Error)]
pub enum HostError {
    /// The process or the main process has ended. Nothing was done.
    #[error("the Python process has ended")]
    Gone,
    /// A system call failed. The message was not sent.
    #[error("cannot communicate with the Python process: {0}")]
    Io(#[from] io::Error),
    /// A message was not a value. It is lost; the next one may be valid.
    #[error("invalid message to or from the Python process: {0}")]
    Marshal(#[from] MarshalError),
    /// A message was not part of the protocol. It is lost; the next one may be valid.
    #[error("unexpected message from the Python process: {0}")]
    Unexpected(String),
    /// The headers of the job with this token do not fit into a packet. The job was not sent.
    #[error("the headers of job {0} are too large")]
    TooLarge(u64),
    /// Its socket is full. The message was not sent.
    #[error("the Python process is busy")]
    Busy,
    /// The main process has raised an exception: its repr.
    #[error("the main process failed: {0}")]
    Refused(String),
}

impl From<rustix::io::Errno> for HostError {
    fn from(error: rustix::io::Errno) -> Self {
        HostError::Io(error.into())
    }
}
