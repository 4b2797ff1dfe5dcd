//! Asks the processes that run tasks for the current stacks of these tasks
//! (`python/celeriac/messenger/live_stacks.py`).
//!
//! Each process connects, and sends its pid. A question and its answer are a line of JSON each, with the same number.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_protocol::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::UnixStream;
use tokio::time::timeout;

use super::listener::Listener;

/// The most bytes of an answer.
const MAX_ANSWER: u64 = 16 << 20;
/// How long a question may take. `inspect` waits one second, which also has to cover a sample of the CPU usage.
pub(crate) const TIMEOUT: Duration = Duration::from_millis(700);
/// The shorter timeout for a task at its hard time limit, which runs on until the answer arrives.
pub(crate) const TIMEOUT_BEFORE_KILL: Duration = Duration::from_millis(300);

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
    /// The stack of a task, or an empty one and a note for the user that says why.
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
type Reporters = Mutex<HashMap<u32, Arc<tokio::sync::Mutex<Reporter>>>>;

pub(crate) struct Stacks {
    reporters: Arc<Reporters>,
    _listener: Option<Listener>,
}

impl Stacks {
    /// Opens the socket, and also returns its address, which Python gets at its start. If that fails, the address is
    /// null, and no process answers.
    pub(super) fn listen() -> (Self, Value) {
        let reporters = Arc::<Reporters>::default();
        let weak = Arc::downgrade(&reporters);
        let listener = Listener::bind("stacks", move |socket| register(socket, weak.clone())).ok();
        let address = listener.as_ref().map(|listener| &*listener.address).into();
        (Stacks { reporters, _listener: listener }, address)
    }

    /// Asks a process about one task or all.
    pub(crate) async fn ask(&self, pid: u32, id: Option<&str>, max_wait: Duration) -> Found {
        let Some(reporter) = lock(&self.reporters).get(&pid).cloned() else { return Found::Nothing };
        let asking = async { reporter.lock().await.exchange(id).await };
        timeout(max_wait, asking)
            .await
            .map_or(Found::Busy, |found| found.map_or(Found::Nothing, Found::Tasks))
    }
}

/// Adds a process that has connected, and forgets disconnected ones. A locked one is being asked, so it stays.
async fn register(socket: UnixStream, reporters: Weak<Reporters>) -> Option<()> {
    let (pid, reporter) = Reporter::greet(socket).await?;
    let reporters = reporters.upgrade()?;
    let mut reporters = lock(&reporters);
    reporters.retain(|_, other| other.try_lock().ok().is_none_or(|other| other.is_connected()));
    reporters.insert(pid, Arc::new(reporter.into())).map(drop)
}

/// The connection to the thread of one process that answers.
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
            if let Ok((number, tasks)) = serde_json::from_str::<(u64, _)>(&self.read_line().await?)
                && number == self.number
            {
                self.is_behind = false;
                return Ok(tasks);
            }
        }
    }

    /// Reads a line. If the future is dropped, the next call continues with the same line.
    async fn read_line(&mut self) -> io::Result<String> {
        let room = MAX_ANSWER.saturating_sub(self.line.len() as u64);
        (&mut self.socket).take(room).read_until(b'\n', &mut self.line).await?;
        let line = std::mem::take(&mut self.line);
        let line = line.strip_suffix(b"\n").ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(String::from_utf8_lossy(line).into_owned())
    }
}
