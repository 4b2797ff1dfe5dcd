//! Asks the processes that run tasks where these are (`python/celeriac/live_stacks.py`).
//!
//! Each process connects to an abstract socket, because the children of Celery's own pool have no other link. It says its
//! id. A question and its answer are a line of JSON each, with the same number.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener as StdListener};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use celeriac_protocol::Value;
use rustix::process::geteuid;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

/// The most bytes of an answer.
const MAX_ANSWER: u64 = 16 << 20;
/// How long a question may take. With the sample of the CPU, it stays below the second for which `inspect` waits.
pub(crate) const PATIENCE: Duration = Duration::from_millis(700);
/// The same if the process is killed next. A task that ends meanwhile has exceeded its time limit.
pub(crate) const PATIENCE_BEFORE_KILL: Duration = Duration::from_millis(300);

/// Where the tasks of a process are. Each stack has the outermost frame first.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Found {
    /// By the ids of the tasks.
    Tasks(BTreeMap<String, Vec<String>>),
    /// The thread that answers does not get the GIL.
    Busy,
    Nothing,
}

impl Found {
    /// The stack of a task, and what a reader has to know about it.
    pub(crate) fn of(&self, id: &str) -> (&[String], Option<&'static str>) {
        match self {
            Found::Tasks(tasks) => match tasks.get(id) {
                Some(stack) => (stack, None),
                None => (&[], Some("Its process is just starting or ending it.")),
            },
            Found::Busy => (&[], Some("Its process is too busy to answer, or C code holds the GIL.")),
            Found::Nothing => (&[], Some("Its process does not answer, or celeriac_live_stacks is false.")),
        }
    }
}

/// The processes that have connected, by their ids.
#[derive(Default)]
struct Reporters(Mutex<HashMap<u32, Arc<tokio::sync::Mutex<Reporter>>>>);

impl Reporters {
    fn lock(&self) -> MutexGuard<'_, HashMap<u32, Arc<tokio::sync::Mutex<Reporter>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The messenger's end.
#[derive(Default)]
pub(crate) struct Stacks {
    reporters: Arc<Reporters>,
    accepting: Option<AbortHandle>,
}

impl Stacks {
    /// Returns the address for the start message too. Where that is `None`, no process answers.
    pub(super) fn listen() -> (Self, Value) {
        let name = format!("celeriac.stacks.{}", uuid::Uuid::new_v4().simple());
        let bind = || -> io::Result<_> {
            let listener = StdListener::bind_addr(&SocketAddr::from_abstract_name(&name)?)?;
            listener.set_nonblocking(true)?;
            UnixListener::from_std(listener)
        };
        let (Ok(listener), reporters) = (bind(), Arc::<Reporters>::default()) else {
            return (Stacks::default(), Value::Null);
        };
        let accepting = tokio::spawn(accept(listener, Arc::downgrade(&reporters))).abort_handle();
        (Stacks { reporters, accepting: Some(accepting) }, name.into())
    }

    /// Asks a process about one task or all.
    pub(crate) async fn ask(&self, pid: u32, id: Option<&str>, patience: Duration) -> Found {
        let Some(reporter) = self.reporters.lock().get(&pid).cloned() else { return Found::Nothing };
        let asking = async { reporter.lock().await.exchange(id).await };
        timeout(patience, asking)
            .await
            .map_or(Found::Busy, |found| found.map_or(Found::Nothing, Found::Tasks))
    }
}

impl Drop for Stacks {
    fn drop(&mut self) {
        self.accepting.iter().for_each(AbortHandle::abort);
    }
}

async fn accept(listener: UnixListener, reporters: Weak<Reporters>) {
    loop {
        let Ok((socket, _)) = listener.accept().await else {
            // This process has no descriptor left.
            sleep(Duration::from_secs(1)).await;
            continue;
        };
        // An abstract socket has no permissions.
        if !socket.peer_cred().is_ok_and(|peer| [0, geteuid().as_raw()].contains(&peer.uid())) {
            continue;
        }
        let reporters = reporters.clone();
        tokio::spawn(async move {
            let (pid, reporter) = Reporter::greet(socket).await?;
            let reporters = reporters.upgrade()?;
            let mut reporters = reporters.lock();
            reporters.retain(|_, other| other.try_lock().ok().is_none_or(|other| other.is_connected()));
            reporters.insert(pid, Arc::new(reporter.into()))
        });
    }
}

/// The thread of one process.
struct Reporter {
    socket: BufReader<UnixStream>,
    /// The number of the last question, and whether it has no answer yet.
    number: u64,
    is_behind: bool,
    /// What has arrived of a line.
    line: Vec<u8>,
}

impl Reporter {
    async fn greet(socket: UnixStream) -> Option<(u32, Self)> {
        let socket = BufReader::with_capacity(1024, socket);
        let mut reporter = Reporter { socket, number: 0, is_behind: false, line: Vec::new() };
        Some((reporter.read_line().await.ok()?.parse().ok()?, reporter))
    }

    fn is_connected(&self) -> bool {
        let flags = rustix::net::RecvFlags::PEEK | rustix::net::RecvFlags::DONTWAIT;
        !matches!(rustix::net::recv(self.socket.get_ref(), &mut [0; 1], flags), Ok((0, _)))
    }

    /// One question at a time, so that they do not pile up behind the GIL.
    async fn exchange(&mut self, id: Option<&str>) -> io::Result<BTreeMap<String, Vec<String>>> {
        if self.is_behind {
            self.answer().await?;
        }
        (self.number, self.is_behind) = (self.number + 1, true);
        let question = serde_json::to_string(&(self.number, id))? + "\n";
        self.socket.write_all(question.as_bytes()).await?;
        self.answer().await
    }

    async fn answer(&mut self) -> io::Result<BTreeMap<String, Vec<String>>> {
        loop {
            if let Some(tasks) = self.read_line().await.map(|line| self.take_answer(&line))? {
                return Ok(tasks);
            }
        }
    }

    fn take_answer(&mut self, line: &str) -> Option<BTreeMap<String, Vec<String>>> {
        let (number, tasks): (u64, _) = serde_json::from_str(line).ok()?;
        self.is_behind &= number != self.number;
        Some(tasks).filter(|_| !self.is_behind)
    }

    /// Cancelling it loses nothing.
    async fn read_line(&mut self) -> io::Result<String> {
        let room = MAX_ANSWER.saturating_sub(self.line.len() as u64);
        (&mut self.socket).take(room).read_until(b'\n', &mut self.line).await?;
        let line = std::mem::take(&mut self.line);
        let line = line.strip_suffix(b"\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(String::from_utf8_lossy(line).into_owned())
    }
}
