//! The link between a messenger and the app's process, be that a worker, a scheduler or a monitor. It queues messages,
//! and matches answers with requests.
//!
//! A request is written at once if the socket has room. It therefore arrives before any job that a child is sent later.

use std::collections::{HashMap, VecDeque};
use std::future::pending;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, Mutex, MutexGuard};

use celeriac_broker::lock::lock;
use celeriac_protocol::Value;
use celeriac_worker::spool::OUTPUT;
use tokio::sync::{Notify, oneshot, watch};

use super::error::HostError;
use super::marshal::Writer;
use super::message::{parts, unexpected, unsigned};
use super::process::Process;
use super::stream::{Receiver, Sender, framed};

/// The limit of the *backlog*, the messages that are queued but not yet written to the socket. Senders wait while it
/// has this many bytes, which is about 10,000 log lines.
const BACKLOG: usize = 4 << 20;

pub(crate) type Answer = Result<Value, HostError>;
/// The process of a new child.
pub(crate) type Forked = Result<Arc<Process>, HostError>;

pub(crate) struct Link {
    sender: Sender,
    state: Mutex<State>,
    has_backlog: Notify,
    /// Notified by each message from Python.
    pub heard: Notify,
    is_full: watch::Sender<bool>,
}

#[derive(Default)]
struct State {
    outbox: VecDeque<Outgoing>,
    queued_bytes: usize,
    last_seq: u64,
    /// The requests that wait for their answers, by their numbers.
    open: HashMap<u64, oneshot::Sender<Answer>>,
    /// The requests for a child that wait. They have no numbers, and are answered in order.
    forks: VecDeque<oneshot::Sender<Forked>>,
    is_closed: bool,
}

struct Outgoing {
    bytes: Vec<u8>,
    written: usize,
    fds: Vec<OwnedFd>,
}

impl Link {
    pub(crate) fn new(sender: Sender) -> Self {
        Link {
            sender,
            state: Mutex::default(),
            has_backlog: Notify::new(),
            heard: Notify::new(),
            is_full: watch::Sender::new(false),
        }
    }

    /// Queues a message that has no answer.
    pub(crate) fn post(&self, message: Writer) -> Result<(), HostError> {
        self.push(&mut self.lock(), message, Vec::new())
    }

    /// Queues a request with the next number. The future gives its answer.
    pub(crate) fn request<M: FnOnce(u64) -> Writer>(&self, message: M) -> Pending {
        self.request_with(message, Vec::new())
    }

    /// Like [`request`](Self::request), and hands over descriptors.
    pub(crate) fn request_with<M: FnOnce(u64) -> Writer>(&self, message: M, fds: Vec<OwnedFd>) -> Pending {
        let (reply, answer) = oneshot::channel();
        let mut state = self.lock();
        state.last_seq += 1;
        let seq = state.last_seq;
        match self.push(&mut state, message(seq), fds) {
            Ok(()) => drop(state.open.insert(seq, reply)),
            Err(error) => drop(reply.send(Err(error))),
        }
        Pending(answer)
    }

    /// Queues the request for a child with these descriptors.
    pub(crate) fn fork(
        &self,
        message: Writer,
        fds: Vec<OwnedFd>,
    ) -> Result<oneshot::Receiver<Forked>, HostError> {
        let (reply, forked) = oneshot::channel();
        let mut state = self.lock();
        self.push(&mut state, message, fds)?;
        state.forks.push_back(reply);
        Ok(forked)
    }

    /// Waits while the backlog is too long.
    pub(crate) async fn room(&self) {
        if self.is_full() {
            let _ = self.is_full.subscribe().wait_for(|is_full| !is_full).await; // `self` is the sender
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        *self.is_full.borrow()
    }

    /// Writes and reads until the `process` has ended or has closed the link. `received` gets all messages but answers.
    pub(crate) async fn serve(
        &self,
        mut receiver: Receiver,
        process: Option<&Process>,
        mut received: impl FnMut(Value) -> Result<(), HostError>,
    ) -> Result<(), HostError> {
        let mut handle = |message: Value| {
            self.heard.notify_one();
            match parts(&message) {
                Some(("answer", _)) => self.answered(&message),
                _ => received(message),
            }
        };
        let mut writing = std::pin::pin!(self.write_backlog());
        let mut ended = std::pin::pin!(async {
            match process {
                Some(process) => process.ended().await,
                None => pending().await,
            }
        });
        loop {
            tokio::select! {
                biased;
                never = &mut writing => never,
                message = receiver.receive() => match message {
                    Err(HostError::Gone) => return Ok(()),
                    message => handle(message?)?,
                },
                // A process that it has forked may keep the socket open.
                () = &mut ended => {
                    while let Some(message) = receiver.try_receive()? {
                        handle(message)?;
                    }
                    return Ok(());
                }
            }
        }
    }

    fn answered(&self, message: &Value) -> Result<(), HostError> {
        let Some((_, [seq, Value::Bool(is_ok), value])) = parts(message) else {
            return Err(unexpected(message));
        };
        let seq = unsigned(seq).ok_or_else(|| unexpected(message))?;
        let answer = if *is_ok { Ok(value.clone()) } else { Err(refused(value)) };
        if let Some(reply) = self.lock().open.remove(&seq) {
            let _ = reply.send(answer); // nobody may wait any more
        }
        Ok(())
    }

    /// The main process has answered the oldest request for a child.
    pub(crate) fn forked(&self, forked: Forked) {
        if let Some(reply) = self.lock().forks.pop_front() {
            let _ = reply.send(forked);
        }
    }

    /// Writes the backlog whenever the socket has room. If that fails, the reader sees the end of the link.
    async fn write_backlog(&self) -> ! {
        loop {
            self.has_backlog.notified().await;
            if self.sender.when_writable(|| self.write(&mut self.lock())).await.is_err() {
                break;
            }
        }
        pending().await
    }

    /// Fails all requests, now and from now on.
    pub(crate) fn close(&self) {
        *self.lock() = State { is_closed: true, ..State::default() };
        self.is_full.send_replace(false);
    }

    fn push(&self, state: &mut State, message: Writer, fds: Vec<OwnedFd>) -> Result<(), HostError> {
        if state.is_closed {
            return Err(HostError::Gone);
        }
        // Flushes the messenger's log first, so that its lines precede what Python logs for this message.
        OUTPUT.catch_up();
        let bytes = framed(message.finish()?)?;
        state.queued_bytes += bytes.len();
        state.outbox.push_back(Outgoing { bytes, written: 0, fds });
        if state.outbox.len() > 1 {
            self.note_backlog(state);
        } else if self.write(state).is_err() {
            self.has_backlog.notify_one(); // `write_backlog` tries again, and ends if the error lasts
        }
        Ok(())
    }

    /// Writes until the outbox is empty, or fails with `WouldBlock`.
    fn write(&self, state: &mut State) -> io::Result<()> {
        let mut outcome = Ok(());
        while let (Some(next), Ok(())) = (state.outbox.front_mut(), &outcome) {
            let fds: Vec<_> = next.fds.iter().map(AsFd::as_fd).collect();
            outcome = self.sender.try_write(&next.bytes[next.written..], &fds).map(|written| {
                next.written += written;
                state.queued_bytes -= written;
            });
            if next.written == next.bytes.len() {
                state.outbox.pop_front();
            } else if next.written > 0 {
                next.fds.clear(); // they have left with the first byte
            }
        }
        self.note_backlog(state);
        outcome
    }

    fn note_backlog(&self, state: &State) {
        let is_full = state.queued_bytes >= BACKLOG;
        self.is_full.send_if_modified(|was_full| std::mem::replace(was_full, is_full) != is_full);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

/// The error for the repr of an exception.
pub(crate) fn refused(text: &Value) -> HostError {
    HostError::Refused(text.as_str().unwrap_or_default().to_owned())
}

/// The answer to a request that is queued already. Dropping it does not cancel the request.
pub(crate) struct Pending(oneshot::Receiver<Answer>);

impl Future for Pending {
    type Output = Answer;

    fn poll(mut self: std::pin::Pin<&mut Self>, cx: &mut std::task::Context<'_>) -> std::task::Poll<Answer> {
        std::pin::Pin::new(&mut self.0).poll(cx).map(|answer| answer.unwrap_or(Err(HostError::Gone)))
    }
}
