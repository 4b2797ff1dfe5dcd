//! Communicates with the zygote, and notices its end.

use std::collections::{HashMap, VecDeque};
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream as StdStream;

use celeriac_protocol::Value;
use rustix::process::{Signal, pidfd_send_signal};
use tokio::io::unix::AsyncFd;
use tokio::net::UnixStream;
use tokio::sync::mpsc;

use super::event::Event;
use super::request::{Reply, Request};
use crate::host::child::{Child, PendingChild};
use crate::host::error::HostError;
use crate::host::marshal::Writer;
use crate::host::message::{parts, unexpected};
use crate::host::process::{Process, ended, watch};
use crate::host::service::Service;
use crate::host::stream::{Receiver, Sender};

/// Runs until the zygote has ended or its [`Zygote`](super::Zygote) is dropped.
pub struct Driver {
    process: Process,
    sender: Sender,
    receiver: Receiver,
    events: mpsc::UnboundedSender<Event>,
    /// The children that were requested and not forked yet, in order.
    forking: VecDeque<(u32, PendingChild, Reply<Child>)>,
    /// The pings without an answer, in order.
    pings: VecDeque<Reply<()>>,
    /// The pidfds of the children that have not ended.
    alive: HashMap<i32, AsyncFd<OwnedFd>>,
}

impl Driver {
    pub fn new(
        process: Process,
        sender: Sender,
        receiver: Receiver,
        events: mpsc::UnboundedSender<Event>,
    ) -> Self {
        Driver {
            process,
            sender,
            receiver,
            events,
            forking: VecDeque::new(),
            pings: VecDeque::new(),
            alive: HashMap::new(),
        }
    }

    pub async fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        if let Err(error) = self.serve(&mut requests).await {
            tracing::error!("the zygote is killed: {error}");
        }
        let status = self.process.reap();
        for pidfd in self.alive.values() {
            // The kernel does this, too, but not for a child that has changed its user.
            let _ = pidfd_send_signal(pidfd, Signal::KILL);
            ended(pidfd).await;
        }
        let _ = self.events.send(Event::Gone { status });
    }

    async fn serve(&mut self, requests: &mut mpsc::Receiver<Request>) -> Result<(), HostError> {
        loop {
            tokio::select! {
                biased;
                message = self.receiver.receive() => match message {
                    Err(HostError::Gone) => {
                        self.wait_for_end(requests).await;
                        return Ok(());
                    }
                    message => self.received(&message?)?,
                },
                () = self.process.ended() => {
                    while let Some(message) = self.receiver.try_receive()? {
                        self.received(&message)?;
                    }
                    return Ok(());
                }
                request = requests.recv() => match request {
                    Some(request) => self.forward(request).await,
                    None => return Ok(()),
                },
            }
        }
    }

    /// Waits until the exit handlers have run, or the zygote is dropped.
    async fn wait_for_end(&self, requests: &mut mpsc::Receiver<Request>) {
        tokio::select! {
            () = self.process.ended() => {}
            () = async { while requests.recv().await.is_some() {} } => {}
        }
    }

    fn received(&mut self, message: &Value) -> Result<(), HostError> {
        match parts(message) {
            Some(("forked", [_, pid])) => self.forked(number(pid).ok_or_else(|| unexpected(message))?),
            Some(("pong", [])) => drop(self.pings.pop_front().map(|reply| reply.send(Ok(())))),
            Some(("exited", [pid, status])) => {
                let (pid, status) = number(pid).zip(number(status)).ok_or_else(|| unexpected(message))?;
                // Any other process is a service, whose stream tells its end.
                if self.alive.remove(&pid).is_some() {
                    let _ = self.events.send(Event::Exited { pid, status });
                }
            }
            _ => return Err(unexpected(message)),
        }
        Ok(())
    }

    fn forked(&mut self, pid: i32) {
        let Some((index, pending, reply)) = self.forking.pop_front() else { return };
        let child = watch(pid).and_then(|pidfd| {
            let own = pidfd.get_ref().try_clone()?;
            self.alive.insert(pid, pidfd);
            Ok(pending.forked(index, pid, own))
        });
        let _ = reply.send(child.map_err(HostError::from));
    }

    async fn forward(&mut self, request: Request) {
        match request {
            Request::Fork(index, notes, reply) => match self.fork(index, notes.as_deref()).await {
                Ok(pending) => self.forking.push_back((index, pending, reply)),
                Err(error) => drop(reply.send(Err(error))),
            },
            Request::Service(reply) => drop(reply.send(self.fork_service().await)),
            Request::Ping(reply) => match self.send(Writer::new().tuple(1).str("ping"), &[]).await {
                Ok(()) => self.pings.push_back(reply),
                Err(error) => drop(reply.send(Err(error))),
            },
            Request::Quiet => drop(self.send(Writer::new().tuple(1).str("quiet"), &[]).await),
            Request::Stop => drop(self.send(Writer::new().tuple(1).str("stop"), &[]).await),
        }
    }

    async fn fork(&self, index: u32, notes: Option<&File>) -> Result<PendingChild, HostError> {
        let pending = PendingChild::new()?;
        let mut writer = Writer::new();
        writer.tuple(2).str("fork").uint(index.into());
        let descriptors: Vec<_> = pending.descriptors().into_iter().chain(notes.map(File::as_fd)).collect();
        self.send(&mut writer, &descriptors).await?;
        Ok(pending)
    }

    async fn fork_service(&self) -> Result<Service, HostError> {
        let (ours, theirs) = StdStream::pair()?;
        let (calls, their_calls) = StdStream::pair()?;
        ours.set_nonblocking(true)?;
        calls.set_nonblocking(true)?;
        self.send(Writer::new().tuple(1).str("service"), &[theirs.as_fd(), their_calls.as_fd()]).await?;
        Ok(Service::new(UnixStream::from_std(ours)?, UnixStream::from_std(calls)?))
    }

    async fn send(&self, message: &mut Writer, fds: &[BorrowedFd<'_>]) -> Result<(), HostError> {
        let message = std::mem::take(message).finish()?;
        tokio::select! {
            sent = self.sender.send(&message, fds) => Ok(sent?),
            () = self.process.ended() => Err(HostError::Gone),
        }
    }
}

fn number(value: &Value) -> Option<i32> {
    value.as_i64().and_then(|number| i32::try_from(number).ok())
}
