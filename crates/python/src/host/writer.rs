//! Retries the *writes* that failed at the end of a task: its result, and messages such as the next step of a chain.
//! Python passes them on as a *batch* (`python/celeriac/guards/ending.py`), and the worker's outbox times the attempts.
//!
//! A process of the app makes each attempt (`python/celeriac/main/writer.py`). The broker and the result store have one
//! each, so that a silent store delays no message.
//!
//! When the task's outcome arrives, the pool *claims* its writes by its id, and settles it only after them.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_protocol::{TaskHeaders, Value};
use celeriac_worker::{Obstacle, Outbox, Shutdown, ShutdownHandle, WriteError};
use tokio::net::UnixStream;
use tokio::sync::oneshot;

use super::batch::{Batch, Kind, Write};
use super::commits::{self, FindCommitter};
use super::link::Link;
use super::listener::Listener;
use super::main_process::Subprocess;
use super::marshal::{self, dumps};
use super::message::parts;
use super::stream::split;

/// How long a finished batch waits to be claimed. After that, its task must have been settled before the batch came.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(60);
/// The length of a [`Kind::Pause`].
const PAUSE: Duration = Duration::from_millis(500);

/// The exception and the traceback of a write that can never succeed.
pub(crate) type Failure = (String, String);

/// The writes of one task.
pub(crate) struct Writes {
    pub has_messages: bool,
    /// Whether all writes have succeeded. The channel closes without a value if a shutdown gives them up.
    pub outcome: oneshot::Receiver<Result<(), Failure>>,
}

#[derive(Default)]
pub(crate) struct Writer {
    link: OnceLock<Arc<Link>>,
    worker: OnceLock<(Arc<Outbox>, ShutdownHandle)>,
    listener: OnceLock<Listener>,
    committers: OnceLock<FindCommitter>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The writes that the pool has not claimed yet, with the ids of their tasks.
    unclaimed: Vec<(String, Writes)>,
    /// The processes that write to the broker and to the store. Each ends with the last batch that needs it.
    processes: [Weak<Subprocess>; 2],
    /// The kinds of the running *probes*: batches without data, which check whether the broker takes messages again.
    probes: Vec<Kind>,
}

enum Error {
    /// The server is away or full, so the write is tried again. Has the text of the error.
    Waits(Obstacle, String),
    Failed(Failure),
}

impl Writer {
    /// Opens the socket for batches, and also returns its address, which Python gets at its start.
    pub(super) fn listen() -> std::io::Result<(Arc<Self>, Value)> {
        let writer = Arc::<Writer>::default();
        let weak = Arc::downgrade(&writer);
        let listener = Listener::bind("writes", move |socket| receive(socket, weak.upgrade()))?;
        let address = writer.listener.get_or_init(|| listener).address.as_str().into();
        Ok((writer, address))
    }

    /// The main process has reported its app, and can fork.
    pub(super) fn connect(&self, link: Arc<Link>) {
        self.link.get_or_init(|| link);
    }

    /// The worker has started.
    pub(crate) fn bind(&self, outbox: &Arc<Outbox>, shutdown: &ShutdownHandle) {
        self.worker.get_or_init(|| (outbox.clone(), shutdown.clone()));
    }

    /// The pool has started, whose jobs may ask for the commits of their ends.
    pub(crate) fn serve_commits(&self, find: FindCommitter) {
        self.committers.get_or_init(|| find);
    }

    /// The writes of a task that has just ended, if it has left any.
    pub(crate) fn claim(&self, id: &str) -> Option<Writes> {
        let unclaimed = &mut self.lock().unclaimed;
        // Takes the newest batch. An older one with this id belongs to an earlier run, which was already settled when
        // one of its messages turned out to be unconfirmed.
        let place = unclaimed.iter().rposition(|(task, _)| task == id)?;
        Some(unclaimed.remove(place).1)
    }

    pub(crate) fn has_writes_of(&self, id: &str) -> bool {
        self.lock().unclaimed.iter().any(|(task, _)| task == id)
    }

    /// Stores the result that a child has sent to Redis and died before the reply, unless that result has arrived.
    pub(crate) fn restore(self: &Arc<Self>, task: &TaskHeaders, value: Vec<u8>) {
        let writes = [Write { kind: Kind::Deferred, data: value }].into();
        self.clone().add(Batch { name: task.task.clone(), id: task.id.clone(), writes });
    }

    /// Starts a batch. Returns `None` if the worker has not started.
    fn add(self: Arc<Self>, batch: Batch) -> Option<()> {
        let (outbox, shutdown) = self.worker.get()?.clone();
        if let Some(kind) = batch.probe() {
            self.probe(batch, kind, outbox, &shutdown);
            return Some(());
        }
        // Starts all needed processes now: that takes a moment, and a result should follow its messages closely.
        let processes = Vec::from_iter(batch.writes.iter().filter_map(|write| self.process_for(write.kind)));
        let (sender, outcome) = oneshot::channel();
        let has_messages = batch.writes.iter().any(|write| write.kind == Kind::Message);
        self.lock().unclaimed.push((batch.id.clone(), Writes { has_messages, outcome }));
        outbox.clone().detach(batch.bytes(), async move {
            let id = batch.id.clone();
            let _ = sender.send(self.make(batch, &outbox).await); // nobody listens if the task is settled
            drop(processes);
            tokio::spawn(async move {
                tokio::time::sleep(CLAIM_TIMEOUT).await;
                // A batch with the same id that has no outcome yet belongs to a later run, and stays.
                self.lock().unclaimed.retain(|(task, writes)| *task != id || writes.outcome.is_empty());
            });
        });
        Some(())
    }

    /// Repeats a probe until the broker takes messages, unless one of its kind runs. A shutdown ends it, since it has no
    /// data. A blocking probe takes all the room of the outbox, so that no task starts.
    fn probe(self: Arc<Self>, batch: Batch, kind: Kind, outbox: Arc<Outbox>, shutdown: &ShutdownHandle) {
        let probes = &mut self.lock().probes;
        if !probes.contains(&kind) {
            probes.push(kind);
            let (writer, ends) = (self.clone(), shutdown.reached(Shutdown::Warm));
            outbox.clone().detach(if kind == Kind::BlockingProbe { usize::MAX } else { 0 }, async move {
                tokio::select! {
                    () = ends => {}
                    _ = writer.make(batch, &outbox) => {}
                }
                writer.lock().probes.retain(|other| *other != kind);
            });
        }
    }

    /// Makes the writes in order, and repeats each until it succeeds or can never succeed.
    async fn make(&self, batch: Batch, outbox: &Outbox) -> Result<(), Failure> {
        let (Batch { name, id, writes }, mut outcome) = (batch, Ok(()));
        // A write of the kind `Failure` stores that the task has failed or is revoked.
        let has_failed = writes.iter().any(|write| write.kind == Kind::Failure);
        let writes = Mutex::new(writes);
        let left = || lock(&writes);
        loop {
            let Some(kind) = left().front().map(|write| write.kind) else { return outcome };
            let _process = self.process_for(kind); // keeps the process alive between attempts
            let attempt = |_| async {
                let Some(write) = left().pop_front() else { return Ok(()) };
                let (rest, answer) = self.attempt(write).await;
                rest.into_iter().rev().for_each(|write| left().push_front(write));
                answer
            };
            let failure = match outbox.insist(kind.of_task(&name, &id), attempt).await {
                Ok(()) => continue,
                Err(Error::Failed(failure)) => failure,
                // A shutdown has ended the wait of this message, so Python makes it fail.
                Err(Error::Waits(..)) => {
                    left().front_mut().into_iter().for_each(|write| write.kind = Kind::Unsent);
                    continue;
                }
            };
            tracing::error!("Cannot write {}: {}", kind.of_task(&name, &id), failure.0);
            // The task fails now, so the remaining writes are dropped: they would start its next step. A task that had
            // failed already still needs all its writes.
            if !has_failed {
                left().clear();
            }
            outcome = outcome.and(Err(failure));
        }
    }

    /// Has Python try a write once. Also returns the writes that remain to be made in its place: the write itself, or
    /// what follows from it. Counting the last part of a chord, for example, can succeed and leave the chord's body to
    /// send.
    async fn attempt(&self, write: Write) -> (Vec<Write>, Result<(), Error>) {
        if write.kind == Kind::Pause {
            tokio::time::sleep(PAUSE).await;
            return (Vec::new(), Ok(()));
        }
        let mut request = marshal::Writer::new();
        request.tuple(2).str(write.kind.name()).bytes(&write.data);
        let answer = match self.process_for(write.kind) {
            Some(process) => process.ask(request).await.map_err(|error| error.to_string()),
            None => Err("the main process has not started".to_owned()),
        };
        // Python answers `left` with the remaining writes, none after a success, or `failed` if no attempt can succeed.
        match answer.as_ref().ok().and_then(parts) {
            Some(("left", [Value::String(reason), is_full, rest])) => {
                let rest = Write::read_all(rest).unwrap_or_default();
                // If what remains begins with a pause or is for the other server, this write's server has answered.
                let waits = rest.first().is_some_and(|next| {
                    next.kind != Kind::Pause && next.kind.is_for_store() == write.kind.is_for_store()
                });
                let obstacle = if is_full.is_true() { Obstacle::Full } else { Obstacle::Outage };
                (rest, if waits { Err(Error::Waits(obstacle, reason.clone())) } else { Ok(()) })
            }
            Some(("failed", [Value::String(exception), Value::String(traceback)])) => {
                (Vec::new(), Err(Error::Failed((exception.clone(), traceback.clone()))))
            }
            _ => (vec![write], Err(Error::Waits(Obstacle::Outage, answer.err().unwrap_or_default()))),
        }
    }

    fn process_for(&self, kind: Kind) -> Option<Arc<Subprocess>> {
        let (link, mut state) = (self.link.get()?, self.lock());
        let known = &mut state.processes[usize::from(kind.is_for_store())];
        let process =
            known.upgrade().unwrap_or_else(|| Arc::new(Subprocess::started(link.clone(), "writer")));
        *known = Arc::downgrade(&process);
        Some(process)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}

impl WriteError for Error {
    fn obstacle(&self) -> Option<Obstacle> {
        if let Error::Waits(obstacle, _) = self { Some(*obstacle) } else { None }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Error::Waits(_, text) | Error::Failed((text, _))) = self;
        f.write_str(text)
    }
}

/// Each batch has a connection of its own, so that any process, thread or greenlet can hand one over. A connection
/// that asks for a commit instead stays open for further ones.
async fn receive(socket: UnixStream, writer: Option<Arc<Writer>>) -> Option<()> {
    let (writer, (sender, mut receiver)) = (writer?, split(socket));
    loop {
        let request = receiver.receive().await.ok()?;
        let answer = match Batch::read(&request) {
            Some(batch) => writer.clone().add(batch).map(|()| Value::Null)?,
            None => commits::answer(&request, writer.committers.get()?, &writer.worker.get()?.0).await?,
        };
        sender.send(&dumps(&answer).ok()?, &[]).await.ok()?;
    }
}
