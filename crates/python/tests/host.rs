//! The main process and its children, with an app of the Python tests.

mod children;
mod life;
mod requests;
mod starting;

use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

use celeriac_protocol::{Map, Value};
use celeriac_python::host::marshal::Writer;
use celeriac_python::host::{
    Answer, Body, Call, Child, Event, Job, MainProcess, Received, StartError, Started, find_python,
};
use celeriac_testkit::{TempDir, eventually, workspace_root};

/// No step takes longer, however busy the machine is.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Waits for something that has to happen.
async fn soon<T>(what: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, what).await.expect("it did not come in time")
}

/// A main process in a folder of its own, to which its tasks write files.
struct Host {
    started: Started,
    dir: TempDir,
}

impl Host {
    async fn start(app: &str, more: &[(&'static str, Value)]) -> Self {
        let dir = TempDir::new();
        let started = start(&dir, app, more).await.unwrap();
        Host { started, dir }
    }

    fn main(&self) -> &MainProcess {
        &self.started.main
    }

    /// A child that can take jobs.
    async fn child(&self) -> Child {
        let child = soon(self.main().fork(0)).await.unwrap();
        assert_eq!(soon(child.receive()).await.unwrap(), Received::Up);
        child
    }

    async fn event(&mut self) -> Option<Event> {
        soon(self.started.events.next()).await
    }

    /// Waits for a file that a task writes.
    fn note(&self, name: &str) -> String {
        let file = self.dir.path().join(name);
        eventually(TIMEOUT, name, || std::fs::read_to_string(&file).ok())
    }
}

fn python() -> PathBuf {
    let own = std::env::var_os("CELERIAC_TEST_PYTHON")
        .map_or_else(|| workspace_root().join(".venv/bin/python"), PathBuf::from);
    find_python(Some(&own)).unwrap()
}

async fn start(dir: &TempDir, app: &str, more: &[(&'static str, Value)]) -> Result<Started, StartError> {
    let argv = ["celery", "-A", app, "worker"].map(Value::from).to_vec();
    let mut options = Map::new();
    options.insert("argv", argv);
    options.insert("app", app);
    options.insert("hostname", "test@here");
    options.insert("loglevel", "INFO");
    options.insert("workdir", dir.path().to_str());
    options.insert("logfile", "log");
    for (name, value) in more {
        options.insert(*name, value.clone());
    }
    let apps = workspace_root().join("python/tests/apps");
    let variables = [
        ("PYTHONPATH", apps.to_str().unwrap()),
        ("PYTHONDONTWRITEBYTECODE", "1"),
        ("PYTHONWARNINGS", "ignore"),
        ("RESULTS", dir.path().to_str().unwrap()),
    ];
    soon(MainProcess::start(&python(), &Value::Map(options), &variables)).await
}

/// A call that a test owns.
struct Task {
    name: String,
    id: String,
    request: Vec<u8>,
    body: Vec<u8>,
}

impl Task {
    /// A task of protocol 2; `arguments` are JSON.
    fn new(id: &str, name: &str, arguments: &str) -> Self {
        let request = request(id, name, "");
        Task { name: name.into(), id: id.into(), request, body: format!("[{arguments}, {{}}, {{}}]").into() }
    }

    fn call(&self) -> Call<'_> {
        let body =
            Body::Encoded { bytes: &self.body, content_type: "application/json", content_encoding: "utf-8" };
        Call { name: &self.name, id: &self.id, request: &self.request, body }
    }

    fn job(&self, token: u64) -> Job<'_> {
        Job { token, call: self.call() }
    }
}

/// The request that Celery's worker makes of a message.
fn request(id: &str, name: &str, shadow: &str) -> Vec<u8> {
    let mut writer = Writer::new();
    writer.dict().str("id").str(id).str("root_id").str(id).str("task").str(name).str("lang").str("py");
    writer
        .str("retries")
        .int(0)
        .str("shadow")
        .str(shadow)
        .str("correlation_id")
        .str(id)
        .str("reply_to")
        .str("");
    writer.str("properties").dict().str("correlation_id").str(id).str("reply_to").str("").end();
    writer.str("delivery_info").dict().str("exchange").str("").str("routing_key").str("celery");
    writer.str("priority").int(0).str("redelivered").bool(false).end().end();
    writer.finish().unwrap()
}

/// Sends a job, for which there is room.
fn send(child: &Child, task: &Task, token: u64) {
    assert_eq!(child.send(&[task.job(token)]).unwrap(), 1);
}

/// The next `count` answers.
async fn answers(child: &Child, count: usize) -> Vec<Answer> {
    let mut all = Vec::new();
    while all.len() < count {
        match soon(child.receive()).await.unwrap() {
            Received::Done(replies) => all.extend(replies.into_iter().map(|reply| reply.answer)),
            other => panic!("{other:?}"),
        }
    }
    all
}

async fn answer(child: &Child) -> Answer {
    let mut answers = answers(child, 1).await;
    assert_eq!(answers.len(), 1);
    answers.remove(0)
}

/// Whether a process exists and has not ended.
fn is_alive(pid: i32) -> bool {
    let stat = std::fs::read_to_string(Path::new("/proc").join(pid.to_string()).join("stat"));
    stat.is_ok_and(|stat| stat.rsplit_once(") ").is_some_and(|(_, rest)| !rest.starts_with(['Z', 'X'])))
}

fn until_gone(pid: i32) {
    eventually(TIMEOUT, &format!("{pid} is gone"), || (!is_alive(pid)).then_some(()));
}
