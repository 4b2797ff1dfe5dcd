//! Reads the main process's messages about children that it has forked or that have exited. When the main process has
//! ended, this kills the remaining children.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::Value;
use rustix::process::Signal;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::host::error::HostError;
use crate::host::event::Event;
use crate::host::link::{Forked, Link, refused};
use crate::host::message::{parts, unexpected};
use crate::host::process::{Owned, Process};
use crate::host::stream::Receiver;

/// How long a killed child may take to end. One that has become another user cannot be killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Driver {
    link: Arc<Link>,
    process: Arc<Process>,
    events: mpsc::UnboundedSender<Event>,
    /// The children that have not ended.
    children: HashMap<i32, Arc<Process>>,
}

impl Driver {
    pub(super) fn new(link: Arc<Link>, process: Arc<Process>, events: mpsc::UnboundedSender<Event>) -> Self {
        Driver { link, process, events, children: HashMap::new() }
    }

    /// Runs until the main process has ended or has closed the link. `spawned` is set if the messenger has started the
    /// main process, and so has to reap it. `calls` is the task that answers the main process's calls.
    pub(super) async fn run(mut self, receiver: Receiver, mut spawned: Option<Owned>, calls: JoinHandle<()>) {
        let (link, process) = (self.link.clone(), self.process.clone());
        if let Err(error) = link.serve(receiver, Some(&process), |message| self.received(&message)).await {
            tracing::error!("Killing the main process: {error}");
            self.process.signal(Signal::KILL);
        }
        self.link.close();
        calls.abort();
        if spawned.is_some() {
            self.process.ended().await;
        }
        for process in self.children.values() {
            process.signal(Signal::KILL);
            let _ = tokio::time::timeout(KILL_TIMEOUT, process.ended()).await;
        }
        // Only a parent learns the exit status, so any other main process counts as killed (a negative signal number).
        let status = spawned.as_mut().map_or(-Signal::KILL.as_raw(), Owned::reap);
        let _ = self.events.send(Event::Gone { status });
    }

    fn received(&mut self, message: &Value) -> Result<(), HostError> {
        let number = |value: &Value| {
            value.as_i64().and_then(|number| i32::try_from(number).ok()).ok_or_else(|| unexpected(message))
        };
        // `forked` has the child's slot, and then its process id or the reason why the fork has failed.
        match parts(message) {
            Some(("forked", [_, reason @ Value::String(_)])) => self.link.forked(Err(refused(reason))),
            Some(("forked", [_, pid])) => {
                let forked = self.watch(number(pid)?);
                self.link.forked(forked);
            }
            Some(("exited", [pid, status])) => {
                let (pid, status) = (number(pid)?, number(status)?);
                if self.children.remove(&pid).is_some() {
                    let _ = self.events.send(Event::Exited { pid, status });
                }
            }
            _ => return Err(unexpected(message)),
        }
        Ok(())
    }

    fn watch(&mut self, pid: i32) -> Forked {
        let process = Arc::new(Process::watch(pid)?);
        // In pools such as `solo`, the main process reports itself as the child.
        if pid != self.process.pid {
            self.children.insert(pid, process.clone());
        }
        Ok(process)
    }
}
