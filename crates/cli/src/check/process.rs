//! The Python process that has loaded the app and set up its worker.
//! `python/celeriac/check/main.py` answers its questions.

use std::cell::Cell;
use std::env;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use celeriac_protocol::{Map, Value, from_value};
use celeriac_python::host::{HostError, MainProcess, StartError, Started, find_python, python_as_celery};
use futures_util::FutureExt;
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use super::options::Options;
use crate::python::failover::AskApp;
use crate::python::start_message::start_message;
use crate::python::system;

/// How long the import of the app may take.
const IMPORT_TIMEOUT: Duration = Duration::from_secs(300);
/// The time that Python gets for a question on top of the timeouts of its servers, since it may import libraries.
const ALLOWANCE: Duration = Duration::from_secs(10);

/// The exit codes of `main.py`.
const USAGE: i32 = 2;
const OWN_COMMAND: i32 = 42;

pub enum Source {
    /// A new interpreter imports it. With `may_be_hidden`, a command `check` that the app adds to Celery runs instead.
    CommandLine { may_be_hidden: bool },
    /// The child process with this id has already loaded it, and answers on this socket.
    Loaded(Pid, UnixStream),
}

/// Why there is no report.
pub enum NotLoaded {
    /// Celery refuses the command line.
    Usage(String),
    /// The import has added a command `check` to Celery.
    OwnCommand,
    Failed {
        reason: String,
        advice: &'static str,
    },
}

/// The process is killed when this is dropped, so none of the app's exit handlers runs.
pub struct AppProcess {
    pub report: Value,
    /// How long a server may take for each answer.
    pub timeout: Duration,
    main: Arc<MainProcess>,
    is_stuck: Cell<bool>, // a question has timed out
    _child: Child,
}

impl AppProcess {
    /// Waits for the app's report.
    pub async fn start(options: &Options, source: Source) -> Result<Self, NotLoaded> {
        let failed = |reason: String, advice| NotLoaded::Failed { reason, advice };
        let may_be_hidden = matches!(source, Source::CommandLine { may_be_hidden: true });
        let (pid, link) = match source {
            Source::CommandLine { .. } => spawn(options).map_err(|error| failed(format!("{error:#}"), ""))?,
            Source::Loaded(pid, link) => (pid, link),
        };
        let child = Child(pid);
        let mut message = start_message(&options.given, &options.words);
        message.insert("check_may_be_hidden", may_be_hidden);
        let attached = timeout(
            IMPORT_TIMEOUT,
            MainProcess::attach(link, pid.as_raw_nonzero().get().unsigned_abs(), message),
        );
        let text = match attached.await {
            Ok(Ok(Started { main, report, .. })) => {
                let (main, is_stuck) = (Arc::new(main), Cell::new(false));
                return Ok(AppProcess { report, timeout: options.timeout, main, is_stuck, _child: child });
            }
            Ok(Err(StartError::Ended { text, .. })) => text,
            Ok(Err(error)) => return Err(failed(error.to_string(), "")),
            Err(_) => {
                let reason = format!("the app has not loaded within {} s", IMPORT_TIMEOUT.as_secs());
                return Err(failed(reason, "Find out what its import waits for."));
            }
        };
        let status = timeout(ALLOWANCE, child.wait()).await.ok().flatten();
        let advice = "`celeriac -A APP report` imports the app too, and shows its output and the traceback.";
        Err(match status.and_then(|status| status.code()) {
            _ if text.is_empty() => {
                let status = status.map(|status| format!(" ({status})")).unwrap_or_default();
                failed(format!("Python has ended while it loaded the app{status}"), advice)
            }
            Some(USAGE) => NotLoaded::Usage(text),
            Some(OWN_COMMAND) => NotLoaded::OwnCommand,
            _ if text.starts_with("cannot import") => failed(text, advice),
            _ => failed(text, ""),
        })
    }

    /// Calls a function of `main.py`. After a timeout, the process gets no further questions.
    pub async fn ask<T: DeserializeOwned>(&self, question: &str, mut arguments: Map) -> Result<T, String> {
        let max_wait = self.timeout * 2 + ALLOWANCE;
        let silence = || format!("no answer within {} s", max_wait.as_secs_f64());
        if self.is_stuck.get() {
            return Err("the app's process still waits for an earlier answer".to_owned());
        }
        arguments.insert("timeout", self.timeout.as_secs_f64());
        let answer = timeout(max_wait, self.main.control(question, &arguments)).await;
        self.is_stuck.set(answer.is_err());
        let answer = answer.map_err(|_| silence())?.map_err(reason)?;
        from_value(answer).map_err(|error| error.to_string())
    }

    pub fn is_stuck(&self) -> bool {
        self.is_stuck.get()
    }

    /// Asks the app's credential providers.
    pub fn credentials(&self) -> AskApp {
        let main = self.main.clone();
        Arc::new(move |name| {
            let main = main.clone();
            async move { main.credentials(&name).await.map_err(reason) }.boxed()
        })
    }
}

/// A child that is killed when this is dropped. It may predate this program's `exec`, so tokio cannot own it.
struct Child(Pid);

impl Child {
    async fn wait(&self) -> Option<ExitStatus> {
        loop {
            if let Some((_, status)) = waitpid(Some(self.0), WaitOptions::NOHANG).ok()? {
                return Some(ExitStatus::from_raw(status.as_raw()));
            }
            sleep(Duration::from_millis(10)).await;
        }
    }
}

impl Drop for Child {
    fn drop(&mut self) {
        if matches!(waitpid(Some(self.0), WaitOptions::NOHANG), Ok(None)) {
            let _ = kill_process(self.0, Signal::KILL);
        }
    }
}

/// Starts Python with the app. Its output is dropped: it may contain passwords, and must not mix with JSON.
fn spawn(options: &Options) -> anyhow::Result<(Pid, UnixStream)> {
    system::check()?; // fails if the system lacks `/proc` or a system call that the worker needs
    let python = find_python(options.given.text("executable").map(Path::new))?;
    let python = env::current_dir().context("the current folder")?.join(python);
    if let Some(folder) = options.given.text("workdir") {
        env::set_current_dir(folder).with_context(|| format!("--workdir {folder}"))?;
    }
    let spawn = || {
        let (ours, theirs) = UnixStream::pair()?;
        fcntl_setfd(&theirs, FdFlags::empty())?;
        // Python gets the words of `check`, not of `worker`, so that a search for `celery.*worker` does not find it.
        let (link, words) = (theirs.as_raw_fd().to_string(), env::args_os().skip(1).collect::<Vec<_>>());
        let mut command = python_as_celery(&python, &["start.check".as_ref(), link.as_ref()], &words)?;
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        std::io::Result::Ok((Pid::from_child(&command.spawn()?), ours))
    };
    spawn().with_context(|| format!("cannot run {}", python.display()))
}

fn reason(error: HostError) -> String {
    match error {
        HostError::Refused(text) => text,
        other => other.to_string(),
    }
}
