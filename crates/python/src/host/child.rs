//! A child: a process that runs tasks. The messenger, called its *parent* here, talks to it by packets, signals and the
//! page. A *job* is a task as the child gets it, a *token* is the job's number, and an *answer* is its outcome.

mod event_loop;
mod packets;
mod reported;

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::{Arc, Mutex, MutexGuard};

use celeriac_broker::lock::lock;
use celeriac_protocol::Value;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpgid, kill_process_group};

use self::packets::{PACKET, Packets};
use self::reported::Reported;
use super::call::Job;
use super::error::HostError;
use super::marshal::{Writer, loads};
use super::message::{parts, unsigned};
use super::page::{Field, Page, Running};
use super::process::Process;
use super::received::{Received, Reply};
use super::stream::MAX_FDS;

/// The size of a packet without its jobs: two tuples and the kind.
const OVERHEAD: usize = 18;
/// Makes a child show the stacks of its threads (`python/celeriac/process.py`).
const STACKS: Signal = Signal::TRAP;

#[derive(Debug, Clone, Copy)]
pub enum Cancel<'a> {
    /// The task ends with `SoftTimeLimitExceeded`.
    Soft,
    /// The task ends with `TimeLimitExceeded` of this limit at once, without waiting for its cleanup.
    Hard(&'a Value),
    /// The task is revoked. The answer is [`AnswerState::Ignore`](super::AnswerState::Ignore).
    Revoke,
}

/// A process that runs tasks, in its slot of the pool: a forked one, or the main process. When this is dropped, a forked
/// process exits after its jobs.
///
/// The parent keeps both ends of the socket, so jobs that the child has not read can be [taken back](Child::take_back), even
/// after its death. Therefore [`Events`](super::Events) tells when it has ended, never the socket.
#[derive(Debug)]
pub struct Child {
    process: Arc<Process>,
    is_main_process: bool,
    packets: Packets,
    page: Page,
    reported: Mutex<Reported>,
}

/// What a child needs before the main process forks it.
pub(super) struct PendingChild {
    packets: Packets,
    page: Page,
}

impl PendingChild {
    pub(super) fn new() -> io::Result<Self> {
        Ok(PendingChild { packets: Packets::new()?, page: Page::new()? })
    }

    /// The descriptors that the main process passes to the child.
    pub(super) fn descriptors(&self) -> [BorrowedFd<'_>; 2] {
        [self.packets.theirs(), self.page.as_fd()]
    }

    pub(super) fn forked(self, process: Arc<Process>, is_main_process: bool) -> Child {
        let PendingChild { packets, page } = self;
        Child { process, is_main_process, packets, page, reported: Mutex::default() }
    }
}

impl Child {
    pub fn pid(&self) -> i32 {
        self.process.pid
    }

    /// Sends jobs without waiting, as many in a packet as fit. Returns how many were sent, from the first on.
    ///
    /// If that is not all, either the socket is full or the next job fails at the next call. There is no event for a socket
    /// that has room again; the child's answers show it.
    ///
    /// # Errors
    /// [`HostError::TooLarge`] if the first job can never be sent; [`HostError::Io`]. Then no job was sent.
    pub fn send(&self, jobs: &[Job<'_>]) -> Result<usize, HostError> {
        let mut sent = 0;
        while let Some(rest) = jobs.get(sent..).filter(|rest| !rest.is_empty()) {
            match self.send_packet(rest) {
                Ok(0) => break,
                Ok(count) => sent += count,
                Err(error) if sent == 0 => return Err(error),
                Err(_) => break,
            }
        }
        Ok(sent)
    }

    /// The next message. This waits even if the child has ended. Cancelling it loses nothing.
    ///
    /// # Errors
    /// [`HostError::Marshal`] and [`HostError::Unexpected`], which lose that message; [`HostError::Io`].
    pub async fn receive(&self) -> Result<Received, HostError> {
        loop {
            if let Some(message) = self.packets.recv(|packet| self.read(packet)).await?? {
                return Ok(message);
            }
        }
    }

    /// A message that has arrived already, also from a child that has ended.
    pub fn try_receive(&self) -> Result<Option<Received>, HostError> {
        while let Some(read) = self.packets.try_recv(|packet| self.read(packet))? {
            if let Some(message) = read? {
                return Ok(Some(message));
            }
        }
        Ok(None)
    }

    /// Returns `None` for a report about the child itself, which goes to [`Reported`].
    fn read(&self, packet: &[u8]) -> Result<Option<Received>, HostError> {
        let message = loads(packet)?;
        if self.reported().take_in(&message) { Ok(None) } else { Received::read(&message).map(Some) }
    }

    pub(crate) fn reported(&self) -> MutexGuard<'_, Reported> {
        lock(&self.reported)
    }

    /// Sets whether the child reports by how much each job grows its memory, for the task's events.
    pub(crate) fn set_measuring(&self, is_on: bool) {
        if std::mem::replace(&mut self.reported().is_measuring, is_on) != is_on {
            let _ = self.page.set(Field::Measures, is_on.into()); // the events then lack the figure
        }
    }

    /// Takes back the jobs that the child has not read, and returns their tokens in order. All other jobs run, or have run,
    /// unless the child is dead.
    pub fn take_back(&self) -> Result<Vec<u64>, HostError> {
        let (mut tokens, mut others) = (Vec::new(), Vec::new());
        while let Some(packet) = self.packets.take_back(<[u8]>::to_vec)? {
            let message = loads(&packet)?;
            match parts(&message) {
                Some(("run", [Value::List(jobs)])) => tokens.extend(jobs.iter().filter_map(token)),
                _ => others.push(packet),
            }
        }
        for packet in others {
            self.packets.send(&packet, &[])?; // the jobs have made room
        }
        Ok(tokens)
    }

    /// The job that runs, in pools that run one at a time in a process.
    pub fn running(&self) -> Result<Option<Running>, HostError> {
        Ok(self.page.progress()?.0)
    }

    /// That job, and how many jobs it has begun since its start.
    pub fn progress(&self) -> Result<(Option<Running>, u64), HostError> {
        Ok(self.page.progress()?)
    }

    /// Asks the child to give back this job and those behind it, which it has read but not begun. It may be too late
    /// for this job. The child answers with [`Received::Left`].
    pub(crate) fn recall(&self, token: u64) -> Result<(), HostError> {
        Ok(self.page.set(Field::Recalled, token)?)
    }

    /// Marks an early task that is not acknowledged yet. The child sends [`Received::Began`] when it reaches that job,
    /// and then waits with the task's code until a call with `None` says that the acknowledgement is sent.
    pub(crate) fn set_unacknowledged(&self, token: Option<u64>) {
        let _ = self.page.set(Field::Unacknowledged, token.unwrap_or(0)); // the child waits for a limited time
        if token.is_none() {
            let _ = self.send_message(Writer::new().tuple(1).str("wake")); // it also reads the page each 5 ms
        }
    }

    /// Lets the child continue without waiting for the result store. It then answers twice for a job: when it has sent
    /// the result, and when the store has replied (`python/celeriac/fast/deferred.py`).
    pub(crate) fn allow_deferring(&self) {
        let _ = self.page.set(Field::MayDefer, 1); // otherwise it waits for the store
    }

    /// Sends a signal for one job. The handlers in `python/celeriac/limits.py` ignore it while another job runs: `USR1` is the
    /// soft time limit, `TERM`, `QUIT` and `HUP` unwind the job and end the child, `USR2` kills the child.
    ///
    /// Any other signal ends the child as it ends any process, whatever job it runs. `KILL` replaces the signal that makes
    /// the child [show its stacks](Child::show_stacks).
    ///
    /// The main process gets `URG` instead, and raises an exception in the task (`python/celeriac/pools/solo.py`).
    pub fn signal(&self, signal: Signal, token: u64) -> Result<(), HostError> {
        self.page.signal_is_for(token, signal.as_raw())?;
        self.signal_process(match signal {
            _ if self.is_main_process => Signal::URG,
            STACKS => Signal::KILL,
            signal => signal,
        })
    }

    /// Sends a signal to all processes of its group, if a task has made it the leader of one (`billiard/pool.py`,
    /// `_trywaitkill`). Returns whether it did.
    pub(crate) fn signal_group(&self, signal: Signal, token: u64) -> bool {
        let leader =
            Pid::from_raw(self.pid()).filter(|pid| !self.is_main_process && getpgid(Some(*pid)) == Ok(*pid));
        // The harmless `CONT` fails if the child has ended, in which case its id may belong to another process.
        leader.is_some_and(|pid| {
            self.page.signal_is_for(token, signal.as_raw()).is_ok()
                && self.signal_process(Signal::CONT).is_ok()
                && kill_process_group(pid, signal).is_ok()
        })
    }

    /// Whether it is the main process, which the pool must not end.
    pub(crate) fn is_main_process(&self) -> bool {
        self.is_main_process
    }

    /// The answers that the child has collected to send them together. It copies them to the page before each job, so
    /// they can be read even if that job is in C code or has crashed. They may arrive as a message as well, before or
    /// after this call.
    pub(crate) fn held_replies(&self) -> Vec<Reply> {
        match self.page.held_packet().ok().flatten().map(|packet| self.read(&packet)) {
            Some(Ok(Some(Received::Done(replies)))) => replies,
            _ => Vec::new(),
        }
    }

    /// Makes it write the stacks of its threads to standard error, even in C code. Only for a child that has started: before
    /// that, the signal may end it.
    pub fn show_stacks(&self) -> Result<(), HostError> {
        self.signal_process(STACKS)
    }

    /// Fails with [`HostError::Gone`] if it has ended, like all methods that send a signal.
    pub fn kill(&self) -> Result<(), HostError> {
        self.signal_process(Signal::KILL)
    }

    /// Asks it to exit after the jobs that it has read. Its last message is [`Received::Bye`].
    ///
    /// # Errors
    /// [`HostError::Busy`] when the socket is full; [`HostError::Io`].
    pub fn exit(&self) -> Result<(), HostError> {
        self.send_message(Writer::new().tuple(1).str("exit"))
    }

    /// Cancels those of these jobs that have not ended, in the pool `asyncio`. A packet names many jobs, because thousands
    /// of packets would not fit into the socket.
    ///
    /// # Errors
    /// [`HostError::Busy`] when the socket is full.
    pub fn cancel(&self, tokens: &[u64], how: Cancel<'_>) -> Result<(), HostError> {
        // Each token takes up to 9 bytes, so 16 leaves room for the rest of the packet.
        tokens.chunks(PACKET / 16).try_for_each(|tokens| self.cancel_some(tokens, how))
    }

    fn cancel_some(&self, tokens: &[u64], how: Cancel<'_>) -> Result<(), HostError> {
        let mut writer = Writer::new();
        writer.tuple(4).str("cancel").tuple(tokens.len());
        for token in tokens {
            writer.uint(*token);
        }
        match how {
            Cancel::Soft => writer.str("soft").none(),
            Cancel::Hard(limit) => writer.str("hard").value(limit),
            Cancel::Revoke => writer.str("revoke").none(),
        };
        self.send_message(&mut writer)
    }

    /// Sends as many jobs as fit into one packet, and returns their number.
    pub(crate) fn send_packet(&self, jobs: &[Job<'_>]) -> Result<usize, HostError> {
        // `beside` has the bodies that travel outside the packet, each in a memfd whose descriptor goes with it.
        let (mut size, mut frames, mut beside) = (OVERHEAD, Vec::new(), Vec::new());
        for job in jobs {
            let frame = match job.frame() {
                Ok(frame) => frame,
                Err(error) if frames.is_empty() => return Err(error),
                Err(_) => break,
            };
            if size + frame.in_packet.len() > PACKET || beside.len() + frame.beside.len() > MAX_FDS {
                break;
            }
            size += frame.in_packet.len();
            frames.push(frame.in_packet);
            beside.extend(frame.beside);
        }
        let mut writer = Writer::with_capacity(size);
        writer.tuple(2).str("run").tuple(frames.len());
        for frame in &frames {
            writer.raw(frame);
        }
        let memfds = beside.iter().map(|bytes| memfd_with(bytes)).collect::<io::Result<Vec<_>>>()?;
        let fds: Vec<_> = memfds.iter().map(AsFd::as_fd).collect();
        Ok(if self.packets.send(&writer.finish()?, &fds)? { frames.len() } else { 0 })
    }

    fn send_message(&self, message: &mut Writer) -> Result<(), HostError> {
        let packet = std::mem::take(message).finish()?;
        if self.packets.send(&packet, &[])? { Ok(()) } else { Err(HostError::Busy) }
    }

    fn signal_process(&self, signal: Signal) -> Result<(), HostError> {
        match self.process.try_signal(signal) {
            Err(Errno::SRCH) => Err(HostError::Gone),
            other => Ok(other?),
        }
    }
}

fn memfd_with(bytes: &[u8]) -> io::Result<OwnedFd> {
    let mut file = File::from(memfd_create("celeriac-body", MemfdFlags::CLOEXEC)?);
    file.write_all(bytes)?;
    Ok(file.into())
}

fn token(job: &Value) -> Option<u64> {
    unsigned(job.as_list()?.first()?)
}
