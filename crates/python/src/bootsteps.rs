//! The app's own bootsteps. They run in the main process (`python/celeriac/steps/phases.py`), in phases that follow the
//! worker.
//!
//! | the worker | phase | worker steps | consumer steps |
//! |---|---|---|---|
//! | is about to connect for the first time | `start` | `start` | |
//! | is connected, and about to receive tasks | `connected` | | `start` |
//! | is there for the first time | `ready`: the signal `worker_ready` | | |
//! | has lost its connection | `disconnected` | | `stop` |
//! | begins to shut down | `close` | `close` | `close`, `stop` |
//! | has no running tasks any more | `stop` | `stop` or `terminate` | `shutdown` |

mod calls;
mod steps;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use celeriac_protocol::{Map, Value};
use celeriac_worker::control::{Arguments, CommandError, call_builtin};
use celeriac_worker::{Consumer, Revokes, Worker};
use tokio::sync::mpsc;
use tokio::time::timeout;

use self::calls::{Calls, member};
use self::steps::{ConsumerSteps, WorkerSteps};
use crate::host::MainProcess;
use crate::report::Report;

/// How long `inspect stats` waits for what the steps add to it.
const INFO_TIMEOUT: Duration = Duration::from_secs(5);
/// How many changes of the cluster may wait for the main process.
const GOSSIP_QUEUE_SIZE: usize = 10_000;

/// The bootsteps of an app.
pub struct Bootsteps {
    calls: Arc<Calls>,
    /// Receivers of `worker_shutdown` still read the state of a worker that has ended.
    consumer: Arc<OnceLock<Arc<Consumer>>>,
}

impl Bootsteps {
    /// Adds the app's steps to a worker, and lets the main process call that worker. Needs a runtime.
    pub fn attach(
        mut worker: Worker,
        report: &Report,
        main: &Arc<MainProcess>,
        ignores_unsupported: bool,
    ) -> (Worker, Self) {
        let calls = Arc::new(Calls::new(worker.shutdown_handle()));
        main.set_call_handler(calls.clone());
        main.keeps_unknown_tasks().store(!report.unsupported.is_empty(), Ordering::Relaxed);
        let weak = Arc::downgrade(main);
        main.on_call("left_out", move |_| {
            weak.upgrade().inspect(|main| main.keeps_unknown_tasks().store(true, Ordering::Relaxed));
            Ok(Value::Null)
        });
        let consumer = Arc::<OnceLock<_>>::default();
        let needs_queues = report.steps.contains("consumer") || report.signals.contains("worker_ready");
        worker = worker
            .step(WorkerSteps::new(main.clone(), calls.clone(), consumer.clone(), ignores_unsupported))
            .step(ConsumerSteps::new(main.clone(), needs_queues));
        if needs_queues || report.steps.contains("worker") {
            worker = relay_gossip(worker, main.clone());
        }
        if report.steps.contains("info") {
            let main = main.clone();
            let command = move |consumer: Arc<Consumer>, _: Arguments| stats(consumer, main.clone());
            worker = worker.control_command("stats", command);
        }
        (worker, Bootsteps { calls, consumer })
    }

    /// The revoked tasks of the worker, from its start on and after its end.
    pub fn revokes(&self) -> Option<&Revokes> {
        self.consumer.get().map(|consumer| consumer.revokes())
    }

    /// The exit code, if a step has failed or has ended the worker with a code other than 0.
    pub fn exit_code(&self) -> Option<u8> {
        self.calls.exit_code()
    }
}

/// Passes changes of the cluster to the handlers in `consumer.gossip.on`.
fn relay_gossip(worker: Worker, main: Arc<MainProcess>) -> Worker {
    let (queue, mut changes) = mpsc::channel(GOSSIP_QUEUE_SIZE);
    tokio::spawn(async move {
        while let Some(change) = changes.recv().await {
            let _ = main.steps("gossip", &change).await; // the main process logs what fails in a handler
        }
    });
    let [join, leave, lost] = ["node_join", "node_leave", "node_lost"].map(|change| {
        let queue = queue.clone();
        move |member: Value| {
            if queue.try_send(Map::from_iter([("change", change.into()), ("member", member)])).is_err() {
                tracing::warn!("The app's bootsteps are too slow: they miss a {change}");
            }
        }
    });
    worker
        .on_node_join(move |node| join(member(&node.hostname, node.pid)))
        .on_node_leave(move |node| leave(member(&node.hostname, node.pid)))
        .on_node_lost(move |node| lost(member(&node.hostname, node.pid)))
}

/// `inspect stats`, with what the `info` methods of the steps return.
async fn stats(consumer: Arc<Consumer>, main: Arc<MainProcess>) -> Result<Value, CommandError> {
    let info = timeout(INFO_TIMEOUT, main.steps("info", &Map::new())).await;
    Ok(match (call_builtin(&consumer, "stats", Map::new()).await?, info) {
        (Value::Map(stats), Ok(Ok(Value::Map(info)))) => Value::Map(stats.into_iter().chain(info).collect()),
        (stats, _) => stats,
    })
}
