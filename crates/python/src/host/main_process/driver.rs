//! Writes and reads the link of the main process, and notices the end of that process.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::Value;
use rustix::process::Signal;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use super::link::{Forked, Link};
use crate::host::error::HostError;
use crate::host::event::Event;
use crate::host::message::{parts, unexpected, unsigned};
use crate::host::process::{Owned, Process};
use crate::host::stream::Receiver;

/// How long a killed child may take to end. One that has become another user cannot be killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Driver {
    link: Arc<Link>,
    process: Arc<Process>,
    receiver: Receiver,
    events: mpsc::UnboundedSender<Event>,
    /// The children that have not ended.
    children: HashMap<i32, Arc<Process>>,
}

impl Driver {
    pub fn new(
        link: Arc<Link>,
        process: Arc<Process>,
        receiver: Receiver,
        events: mpsc::UnboundedSender<Event>,
    ) -> Self {
        Driver { link, process, receiver, events, children: HashMap::new() }
    }

    /// Runs until the main process has ended or has closed the link. `child` is set if this process has started it.
    pub async fn run(mut self, mut child: Option<Owned>, calls: JoinHandle<()>) {
        if let Err(error) = self.serve().await {
            tracing::error!("Killing the main process: {error}");
            self.process.signal(Signal::KILL);
        }
        self.link.close();
        calls.abort();
        if child.is_some() {
            self.process.ended().await;
        }
        for process in self.children.values() {
            process.signal(Signal::KILL);
            let _ = tokio::time::timeout(KILL_TIMEOUT, process.ended()).await;
        }
        let status = child.as_mut().map_or(-Signal::KILL.as_raw(), Owned::reap);
        let _ = self.events.send(Event::Gone { status });
    }

    async fn serve(&mut self) -> Result<(), HostError> {
        let link = self.link.clone();
        // If writing fails, the reader sees the end of the link.
        let mut writing = std::pin::pin!(async {
            link.write_backlog().await;
            std::future::pending::<()>().await;
        });
        loop {
            tokio::select! {
                biased;
                () = &mut writing => {}
                message = self.receiver.receive() => match message {
                    Err(HostError::Gone) => return Ok(()),
                    message => self.received(&message?)?,
                },
                // A process that it has forked may keep the socket open.
                () = self.process.ended() => {
                    while let Some(message) = self.receiver.try_receive()? {
                        self.received(&message)?;
                    }
                    return Ok(());
                }
            }
        }
    }

    fn received(&mut self, message: &Value) -> Result<(), HostError> {
        let number = |value: &Value| {
            value.as_i64().and_then(|number| i32::try_from(number).ok()).ok_or_else(|| unexpected(message))
        };
        let refused = |text: &Value| HostError::Refused(text.as_str().unwrap_or_default().to_owned());
        match parts(message) {
            Some(("answer", [seq, Value::Bool(is_ok), value])) => {
                let answer = if *is_ok { Ok(value.clone()) } else { Err(refused(value)) };
                self.link.answered(unsigned(seq).ok_or_else(|| unexpected(message))?, answer);
            }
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
        if pid != self.process.pid {
            self.children.insert(pid, process.clone());
        }
        Ok(process)
    }
}
