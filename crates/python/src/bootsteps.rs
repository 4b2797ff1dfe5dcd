//! The app's own bootsteps. They run in the main process (`python/celeriac/steps/phases.py`), in phases that follow the
//! worker.
//!
//! | the worker | phase | worker steps | consumer steps |
//! |---|---|---|---|
//! | is about to connect for the first time | `start` | `start` | |
//! | is connected, and about to receive tasks | `connected` | | `start` |
//! | has reached that point for the first time | `ready`: the signal `worker_ready` | | |
//! | has lost its connection | `disconnected` | | `stop` |
//! | begins to shut down | `close` | `close` | `close`, `stop` |
//! | has no running tasks any more | `stop` | `stop` or `terminate` | `shutdown` |

mod calls;
mod gossip;
mod memory;
mod stats;
mod steps;

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use celeriac_protocol::Value;
use celeriac_worker::control::Arguments;
use celeriac_worker::{Consumer, Revokes, Worker};

use self::calls::Calls;
use self::stats::Stats;
use self::steps::{ConsumerSteps, WorkerSteps};
use crate::host::MainProcess;
use crate::report::Report;

pub struct Bootsteps {
    calls: Arc<Calls>,
    /// Keeps the consumer alive after the worker's end, because receivers of `worker_shutdown` still read its state.
    consumer: Arc<OnceLock<Arc<Consumer>>>,
}

impl Bootsteps {
    /// Adds the app's steps to a worker, and lets the main process call that worker. Needs a runtime.
    /// `ignores_unsupported` is `--ignore-unsupported`: the worker starts without the steps that it cannot run.
    pub fn attach(
        mut worker: Worker,
        report: &Report,
        main: &Arc<MainProcess>,
        ignores_unsupported: bool,
    ) -> (Worker, Self) {
        let calls = Arc::new(Calls::new(worker.shutdown_handle()));
        main.set_call_handler(calls.clone());
        // A part of the app that is left out may be what handles unregistered tasks, so their messages are not
        // discarded. The report lists such parts, and Python calls `left_out` for a step that turns out to be
        // unsupported later.
        main.keeps_unknown_tasks().store(!report.unsupported.is_empty(), Ordering::Relaxed);
        let weak = Arc::downgrade(main);
        main.on_call("left_out", move |_| {
            weak.upgrade().inspect(|main| main.keeps_unknown_tasks().store(true, Ordering::Relaxed));
            Ok(Value::Null)
        });
        let consumer = Arc::<OnceLock<_>>::default();
        // The app's consumer steps and receivers of `worker_ready` expect the task queues to be declared.
        let needs_queues = report.steps.contains("consumer") || report.signals.contains("worker_ready");
        worker = worker
            .step(WorkerSteps::new(main.clone(), calls.clone(), consumer.clone(), ignores_unsupported))
            .step(ConsumerSteps::new(main.clone(), needs_queues));
        worker = gossip::relay(worker, main);
        // The app may have replaced this command.
        if !report.controls.contains_key("stats") {
            let stats = Arc::new(Stats::new(report, main.clone()));
            let command = move |consumer: Arc<Consumer>, _: Arguments| stats.clone().of(consumer);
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
