//! Errors of the command line for Python apps, and their exit codes.

use std::io::ErrorKind;
use std::process::ExitCode;

use celeriac::cli::parts;
use celeriac_python::host::StartError;
use celeriac_worker::spool::OUTPUT;

/// Why a command stops early.
#[derive(Debug)]
pub enum Stop {
    /// The app's process has ended with this exit code, and has already reported why.
    Reported(u8),
    Usage(String),
    /// An error of `celeriac::cli::parts`, the code that this command shares with the command line of Rust programs.
    Parts(parts::Error),
    Other(anyhow::Error),
}

impl Stop {
    /// Prints the error, unless that was done, and returns the exit code.
    pub fn report(self) -> ExitCode {
        ExitCode::from(self.print())
    }

    /// The same, with the exit code as a number.
    pub fn print(self) -> u8 {
        OUTPUT.flush();
        let (error, code): (&dyn std::fmt::Display, u8) = match &self {
            Stop::Reported(code) => return *code,
            Stop::Usage(error) => {
                eprintln!(
                    "Usage: celeriac [-A APP] worker [OPTIONS]\nTry 'celeriac worker --help' for help.\n"
                );
                (error, 2)
            }
            Stop::Parts(error) => (error, error.exit_code()),
            Stop::Other(error) => (error, 1),
        };
        parts::Output::Stderr.print_last(&format!("Error: {error}{}", self.advice()));
        code
    }

    fn advice(&self) -> &'static str {
        match self {
            Stop::Parts(parts::Error::File { error, .. })
                if error.kind() == ErrorKind::ReadOnlyFilesystem =>
            {
                ". Choose a path in a writable folder."
            }
            _ => "",
        }
    }
}

impl From<parts::Error> for Stop {
    fn from(error: parts::Error) -> Self {
        Stop::Parts(error)
    }
}

impl From<StartError> for Stop {
    fn from(error: StartError) -> Self {
        match error {
            // The code of a signal is negative. A shell shows 128 and its number.
            StartError::Ended { code: code @ ..0, .. } => {
                Stop::Reported(u8::try_from(128 - code).unwrap_or(1))
            }
            StartError::Ended { code, .. } => Stop::Reported(u8::try_from(code).unwrap_or(1)),
            other => Stop::Other(other.into()),
        }
    }
}

impl From<anyhow::Error> for Stop {
    fn from(error: anyhow::Error) -> Self {
        // clap prints its errors itself, and `--help` is one of them.
        let Some(usage) = error.downcast_ref::<clap::Error>() else { return Stop::Other(error) };
        let _ = usage.print();
        Stop::Reported(if usage.use_stderr() { 2 } else { 0 })
    }
}
