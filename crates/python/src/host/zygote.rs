//! The zygote: the process that has imported the app, and forks the processes that run its tasks.

mod driver;
mod event;
mod request;

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream as StdStream;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use celeriac_protocol::Value;
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};

use self::driver::Driver;
pub use self::event::{Event, Events};
use self::request::{Reply, Request};
use super::child::Child;
use super::error::{HostError, StartError};
use super::marshal::Writer;
use super::message::{parts, unexpected};
use super::package::{BOOTSTRAP, package};
use super::process::Process;
use super::service::Service;
use super::stream::split;

/// A zygote that has started the app. When this is dropped, the zygote is killed with everything that it has forked.
#[derive(Debug)]
pub struct Zygote {
    pid: u32,
    pool: String,
    requests: mpsc::Sender<Request>,
}

/// A new zygote.
#[derive(Debug)]
pub struct Started {
    /// Forks children and services.
    pub zygote: Zygote,
    /// Which processes have ended.
    pub events: Events,
    /// The app's settings, tasks and queues: `python/celeriac/report.py`.
    pub report: Value,
}

impl Zygote {
    /// Runs `python` with the package `python/celeriac`, which starts the app by these `options`
    /// (`python/celeriac/options.py`). The interpreter inherits standard output and the environment, with `variables` added.
    ///
    /// This takes as long as the import of the app. Cancelling it kills the interpreter.
    ///
    /// # Errors
    /// [`StartError`]. No process is left.
    pub async fn start(
        python: &Path,
        options: &Value,
        variables: &[(&str, &str)],
    ) -> Result<Started, StartError> {
        let (process, ours) = interpreter(python, variables)
            .await
            .map_err(|error| StartError::Spawn(python.to_owned(), error))?;
        let (sender, mut receiver) = split(ours);
        let mut start = Writer::new();
        start.tuple(2).str("start").value(options);
        // If the interpreter has failed, its answer below says why.
        let _ = sender.send(&start.finish().map_err(HostError::from)?, &[]).await;
        let answer = tokio::select! {
            answer = receiver.receive() => match answer {
                Err(HostError::Gone) => None,
                other => Some(other?),
            },
            () = process.ended() => receiver.try_receive()?,
        };
        let Some(answer) = answer else {
            process.ended().await;
            return Err(StartError::Ended { code: process.reap(), text: String::new() });
        };
        let report = match parts(&answer) {
            Some(("ready", [report])) => report.clone(),
            Some(("failed", [code, text])) => {
                process.ended().await; // it may still print something
                let code = code.as_i64().and_then(|code| i32::try_from(code).ok()).unwrap_or(1);
                return Err(StartError::Ended { code, text: text.as_str().unwrap_or_default().to_owned() });
            }
            _ => return Err(unexpected(&answer).into()),
        };
        let pid = process.id();
        let pool = ["worker", "pool"].into_iter().try_fold(&report, |value, key| value.as_map()?.get(key));
        let pool = pool.and_then(Value::as_str).unwrap_or_default().to_owned();
        let (requests, asked) = mpsc::channel(16);
        let (reporter, events) = mpsc::unbounded_channel();
        tokio::spawn(Driver::new(process, sender, receiver, reporter).run(asked));
        Ok(Started { zygote: Zygote { pid, pool, requests }, events: Events(events), report })
    }

    /// Its process id.
    pub fn pid(&self) -> u32 {
        self.pid
    }

    /// The name of the pool whose children it forks.
    pub(crate) fn pool(&self) -> &str {
        &self.pool
    }

    /// Forks a child; `index` is its slot, from 0. It can take jobs after it has sent [`Message::Up`](super::Message::Up).
    ///
    /// # Errors
    /// [`HostError::Gone`]; [`HostError::Io`] when there are no descriptors left.
    pub async fn fork(&self, index: u32) -> Result<Child, HostError> {
        self.fork_noting(index, None).await
    }

    /// Forks a child that notes in a file which early-acknowledged tasks it begins.
    ///
    /// # Errors
    /// As [`fork`](Zygote::fork).
    pub async fn fork_noting(&self, index: u32, notes: Option<Arc<File>>) -> Result<Child, HostError> {
        self.ask(|reply| Request::Fork(index, notes, reply)).await
    }

    /// Forks a service, and kills the previous one if that still runs.
    ///
    /// # Errors
    /// As [`fork`](Zygote::fork).
    pub async fn service(&self) -> Result<Service, HostError> {
        self.ask(Request::Service).await
    }

    /// Waits until the zygote answers.
    ///
    /// # Errors
    /// [`HostError::Gone`].
    pub async fn ping(&self) -> Result<(), HostError> {
        self.ask(Request::Ping).await
    }

    /// Ends the embedded beat, so that the app begins nothing new by itself.
    pub async fn quiet(&self) {
        // If this fails, the zygote has ended already.
        let _ = self.requests.send(Request::Quiet).await;
    }

    /// Kills everything that the zygote has forked, runs the app's exit handlers, and returns when all processes have ended.
    /// Handlers may hang: drop the zygote to kill it.
    pub async fn stop(&self) {
        // If this fails, the zygote has ended already.
        let _ = self.requests.send(Request::Stop).await;
        self.requests.closed().await;
    }

    async fn ask<T>(&self, request: impl FnOnce(Reply<T>) -> Request) -> Result<T, HostError> {
        let (reply, answer) = oneshot::channel();
        self.requests.send(request(reply)).await.map_err(|_| HostError::Gone)?;
        answer.await.map_err(|_| HostError::Gone)?
    }
}

/// Starts Python with the package. Returns the parent's end of its socket, too.
async fn interpreter(python: &Path, variables: &[(&str, &str)]) -> io::Result<(Process, UnixStream)> {
    let (ours, theirs) = StdStream::pair()?;
    ours.set_nonblocking(true)?;
    let fds = vec![package()?, OwnedFd::from(theirs)];
    let mut command = Command::new(python);
    command.args(["-c", BOOTSTRAP]).args(fds.iter().map(|fd| fd.as_raw_fd().to_string()));
    command.envs(variables.iter().copied());
    let process = Process::spawn(command, fds).await?;
    Ok((process, UnixStream::from_std(ours)?))
}
