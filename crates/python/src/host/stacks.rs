//! Asks the processes that run tasks where these are (`python/celeriac/live_stacks.py`).
//!
//! Each process connects to an abstract socket, because the children of Celery's own pool have no other link. It says its
//! id and that of the thread which answers. A question and its answer are a line of JSON each, with the same number.

use std::collections::{BTreeMap, HashMap};
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixListener as StdListener};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use celeriac_protocol::{Map, Value};
use rustix::process::{Pid, Signal, geteuid, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::AbortHandle;
use tokio::time::{sleep, timeout};

/// Nothing else uses this signal.
const DUMP: Signal = Signal::STKFLT;
/// How long a process may take to answer before its threads are watched.
const PROMPT: Duration = Duration::from_millis(20);
/// How long `faulthandler` may take to begin. It has ended when it writes nothing for [`SILENCE`].
const FIRST_LINE: Duration = Duration::from_millis(100);
const SILENCE: Duration = Duration::from_millis(20);
/// The most bytes of an answer, and the most lines of `faulthandler` that are kept.
const MAX_ANSWER: u64 = 16 << 20;
const MAX_LINES: usize = 200;

/// How long a question may take.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Patience {
    /// C code holds the GIL if no thread has paused for this long.
    standstill: Duration,
    total: Duration,
}

impl Patience {
    /// With the sample of the CPU, it stays below the second for which `inspect` waits.
    pub(crate) const USUAL: Self =
        Patience { standstill: Duration::from_millis(250), total: Duration::from_millis(700) };
    /// The process is killed next, and a task that ends meanwhile has exceeded its time limit.
    pub(crate) const BEFORE_KILL: Self =
        Patience { standstill: Duration::from_millis(20), total: Duration::from_millis(300) };
}

/// Where the tasks of a process are. Each stack has the outermost frame first.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Found {
    /// By the ids of the tasks.
    Tasks(BTreeMap<String, Vec<String>>),
    /// C code holds the GIL, so nobody knows which thread has which task.
    Threads(Vec<String>),
    /// Its threads compete for the GIL.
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
            Found::Threads(lines) => (lines, Some("C code holds the GIL. This is what its process runs.")),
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
        let address = Map::from_iter([("name", Value::from(name)), ("signal", DUMP.as_raw().into())]);
        (Stacks { reporters, accepting: Some(accepting) }, address.into())
    }

    /// Asks a process about one task or all.
    pub(crate) async fn ask(&self, pid: u32, id: Option<&str>, patience: Patience) -> Found {
        let Some(reporter) = self.reporters.lock().get(&pid).cloned() else { return Found::Nothing };
        let asking = async { reporter.lock().await.ask(id, patience.standstill).await };
        timeout(patience.total, asking).await.map_or(Found::Busy, |found| found.unwrap_or(Found::Nothing))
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
    thread: i32,
    /// The number of the last question, and whether it has no answer yet.
    number: u64,
    is_behind: bool,
    /// What has arrived of a line.
    line: Vec<u8>,
}

impl Reporter {
    async fn greet(socket: UnixStream) -> Option<(u32, Self)> {
        let socket = BufReader::with_capacity(1024, socket);
        let mut reporter = Reporter { socket, thread: 0, number: 0, is_behind: false, line: Vec::new() };
        let greeting = reporter.read_line().await.ok()?;
        let (pid, thread) = greeting.split_once(' ')?;
        reporter.thread = thread.parse().ok()?;
        Some((pid.parse().ok()?, reporter))
    }

    fn is_connected(&self) -> bool {
        let flags = rustix::net::RecvFlags::PEEK | rustix::net::RecvFlags::DONTWAIT;
        !matches!(rustix::net::recv(self.socket.get_ref(), &mut [0; 1], flags), Ok((0, _)))
    }

    async fn ask(&mut self, id: Option<&str>, standstill: Duration) -> io::Result<Found> {
        let thread = self.thread;
        tokio::select! {
            biased;
            tasks = self.exchange(id) => return tasks.map(Found::Tasks),
            () = gil_is_held(thread, standstill) => {}
        }
        self.dump().await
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

    async fn dump(&mut self) -> io::Result<Found> {
        let Some(thread) = Pid::from_raw(self.thread) else { return Ok(Found::Nothing) };
        // Linux prefers the thread with this id.
        kill_process(thread, DUMP)?;
        let mut lines = Vec::new();
        while let Ok(line) =
            timeout(if lines.is_empty() { FIRST_LINE } else { SILENCE }, self.read_line()).await
        {
            let line = line?;
            if self.take_answer(&line).is_none() {
                lines.push(line);
            }
        }
        Ok(Some(threads(&lines)).filter(|lines| !lines.is_empty()).map_or(Found::Nothing, Found::Threads))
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

/// Returns when `faulthandler` may run in this thread. It reads frames without the GIL, and crashes if they change.
///
/// A thread pauses whenever it waits for the GIL or hands it over. So if no other thread has paused, one has the GIL and
/// nobody else wants it. When its C code returns, Python makes it wait until this thread has taken the GIL.
async fn gil_is_held(thread: i32, standstill: Duration) {
    sleep(PROMPT).await;
    loop {
        let before = pauses_of_others(thread);
        sleep(standstill).await;
        let own = status(Path::new(&format!("/proc/{thread}")));
        let caught = u128::from_str_radix(field(&own, "SigCgt:"), 16).unwrap_or(0);
        // A thread that is ready to run is only slow, and so is its process.
        let is_ready_for_signal =
            field(&own, "State:").starts_with('S') && caught >> (DUMP.as_raw() - 1) & 1 == 1;
        if is_ready_for_signal && before.is_some() && before == pauses_of_others(thread) {
            return;
        }
    }
}

/// How often each other thread of the process has paused.
fn pauses_of_others(thread: i32) -> Option<Vec<u64>> {
    let folders = std::fs::read_dir(format!("/proc/{thread}/task")).ok()?.flatten();
    let others = folders.filter(|folder| folder.file_name() != *thread.to_string());
    others.map(|folder| field(&status(&folder.path()), "voluntary_ctxt_switches:").parse().ok()).collect()
}

fn status(folder: &Path) -> String {
    String::from_utf8_lossy(&std::fs::read(folder.join("status")).unwrap_or_default()).into_owned()
}

fn field<'a>(status: &'a str, name: &str) -> &'a str {
    status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default().trim()
}

/// The frames of the threads in the output of `faulthandler`. Threads that do not run the app's code are left out.
fn threads(output: &[String]) -> Vec<String> {
    let frame = |line: &String| {
        let (file, place) = line.strip_prefix("  File \"")?.rsplit_once("\", line ")?;
        Some(format!("{file}:{place}"))
    };
    let is_tracer = |frame: &String| frame.ends_with(" in trace_task");
    let is_wrapper =
        |frame: &String| frame.contains("/celery/app/trace.py:") || frame.contains("/celeriac/pools/");
    let stacks = output.split(|line| line.ends_with("(most recent call first):")).filter_map(|lines| {
        let frames: Vec<_> = lines.iter().filter_map(frame).collect();
        let is_own = |frame: &String| frame.contains("celeriac/");
        // The loop of asyncio has no tracer, and a deep stack is cut off before it.
        let end = frames.iter().position(is_tracer).or_else(|| {
            let is_coroutine = frames.iter().any(|frame| frame.contains("/asyncio/events.py:"));
            (!frames.first().is_some_and(is_own) && (is_coroutine || frames.len() >= 100))
                .then_some(frames.len())
        })?;
        Some(frames[..end].iter().rev().filter(|frame| !is_wrapper(frame)).cloned().collect::<Vec<_>>())
    });
    let mut lines = stacks.collect::<Vec<_>>().join(&"(another thread)".to_owned());
    lines.truncate(MAX_LINES);
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_frames_of_tasks_are_taken_from_faulthandler() {
        let output = r#"Current thread 0x1 (most recent call first):
  File "<embedded>/celeriac/live_stacks.py", line 1 in answer_all

Thread 0x2 (most recent call first):
  File "/lib/re.py", line 7 in match
  File "/app/tasks.py", line 12 in parse
  File "/lib/celery/app/trace.py", line 9 in __protected_call__
  File "/lib/celery/app/trace.py", line 5 in trace_task
  File "/lib/billiard/pool.py", line 3 in workloop"#;
        let output: Vec<_> = output.lines().map(str::to_owned).collect();
        assert_eq!(threads(&output), ["/app/tasks.py:12 in parse", "/lib/re.py:7 in match"]);
    }
}
