//! Runs the scheduler of `celeriac_beat` for the periodic tasks of a Rust program.
//!
//! The last runs are in a ledger, a small table in the broker. If the broker of the tasks has none, the second broker
//! (`celeriac_control_url`) keeps it. Without either, the scheduler runs standalone on a ledger in memory.

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_beat::time::on_tokio_clock;
use celeriac_beat::{Instance, Outgoing, Prepared, Rules, Run, Scheduler, Sender, Status, app_id};
use celeriac_broker::{MemoryTransport, Transport};
use celeriac_worker::{Call, SendError};
use futures_util::FutureExt;
use futures_util::future::{FusedFuture, join_all};

use crate::App;
use crate::app::unused::note_scheduler;

/// Sends the periodic tasks of an app. [`App::beat`] creates it.
///
/// Any number of processes may run one. They elect a leader through the broker, which also keeps the last runs.
///
/// ```no_run
/// # async fn example(app: celeriac::App) {
/// let ctrl_c = async {
///     let _ = tokio::signal::ctrl_c().await;
/// };
/// app.beat().run_until(ctrl_c).await;
/// # }
/// ```
#[derive(Debug)]
#[must_use = "the scheduler sends nothing until it is run"]
pub struct Beat {
    app: App,
    pub(crate) status: Arc<Status>,
}

impl Beat {
    /// Runs until `stop`, through any outage of the broker, and then hands over to another process.
    /// The scheduler of a [`TestApp`](crate::testing::TestApp) follows tokio's clock.
    pub async fn run_until(self, stop: impl Future<Output = ()>) {
        let producer = self.app.producer();
        let running = Box::pin(self.run(stop));
        if producer.is_for_tests() {
            on_tokio_clock(producer.now().timestamp_micros(), running).await;
        } else {
            running.await;
        }
    }

    async fn run(&self, stop: impl Future<Output = ()>) {
        let mut stop = std::pin::pin!(stop.fuse());
        tracing::info!("beat: Starting...");
        if self.app.periodic().is_empty() {
            tracing::warn!("beat: The app has no periodic tasks.");
            return stop.await;
        }
        if !self.app.config().celeriac_beat_standalone {
            let Err(reason) = self.run_shared(stop.as_mut()).await else { return };
            if stop.is_terminated() {
                return;
            }
            tracing::warn!("beat: Running standalone, so start only one instance: {reason}");
        }
        // Standalone: the ledger is in memory, so this cannot fail.
        let _ = self.run_on(Arc::new(MemoryTransport::new()), /* is_second */ true, stop).await;
    }

    /// Runs as one of several schedulers that share a ledger. Fails if no broker keeps a ledger for this app.
    async fn run_shared(&self, stop: impl Future<Output = ()>) -> Result<(), String> {
        let (broker, is_second) = self.app.ledger_broker()?;
        self.run_on(broker, is_second, stop).await.map_err(|error| error.to_string())
    }

    /// Runs the scheduler with its ledger on `broker`. `is_second` says that the tasks go to another broker.
    async fn run_on(
        &self,
        broker: Arc<dyn Transport>,
        is_second: bool,
        stop: impl Future<Output = ()>,
    ) -> Result<(), celeriac_broker::Error> {
        let instance = Instance::new(broker, self.app.schedule_id(), self.status.clone());
        let entries = self.app.periodic().iter().map(|periodic| periodic.entry.clone()).collect();
        let rules = Rules { catches_up: self.app.config().celeriac_beat_catch_up, ..Rules::default() };
        // A ledger can send tasks only on its own broker, and a `TestApp` records only what its producer sends.
        let publishes = is_second || self.app.producer().is_for_tests();
        let sender = Arc::new(AppSender { app: self.app.clone(), publishes });
        Scheduler::new(&instance, entries, rules, sender).run(&instance, stop).await
    }
}

/// The broker that keeps the schedule, and whether it is the second one.
///
/// # Errors
/// Says why neither can.
#[doc(hidden)]
pub fn ledger_broker(
    tasks: &Arc<dyn Transport>,
    second: Option<&Arc<dyn Transport>>,
) -> Result<(Arc<dyn Transport>, bool), String> {
    match second.filter(|second| second.capabilities().ledgers) {
        _ if tasks.capabilities().ledgers => Ok((tasks.clone(), false)),
        Some(second) => Ok((second.clone(), true)),
        None => Err(format!(
            "the {} transport cannot keep a schedule; set celeriac_control_url to a broker that can",
            tasks.name()
        )),
    }
}

impl App {
    /// Creates a scheduler for the periodic tasks of the app.
    pub fn beat(&self) -> Beat {
        note_scheduler(self); // keeps a worker of this process from warning that no scheduler runs
        Beat { app: self.clone(), status: Arc::default() }
    }

    /// Identifies the app's schedule on its broker.
    pub(crate) fn schedule_id(&self) -> String {
        let own = self.config().celeriac_beat_name.clone().filter(|name| !name.is_empty());
        own.unwrap_or_else(|| app_id(self.name(), &self.config().task_default_queue))
    }

    pub(crate) fn ledger_broker(&self) -> Result<(Arc<dyn Transport>, bool), String> {
        ledger_broker(self.transport(), Some(self.producer().control_publisher().transport()))
    }
}

struct AppSender {
    app: App,
    /// Whether the producer sends the tasks. Otherwise the scheduler sends each together with its write to the ledger.
    publishes: bool,
}

impl AppSender {
    /// Sends a call, or returns its message for the scheduler to send, with a future to await once the broker has it.
    async fn prepare_one(&self, id: String, mut call: Call) -> Result<Prepared, SendError> {
        let id = call.options.task_id.take().unwrap_or(id);
        call.options.ignore_result.get_or_insert(self.app.ignores_result(&call.task));
        // As in Celery 5.7 (`celery/beat.py`, `Scheduler.apply_async`).
        call.options.headers.insert("celery_beat_task", true);
        let producer = self.app.producer();
        if self.publishes {
            return producer.send(id, call).await.map(|()| Prepared::Ready(None, None));
        }
        let (needs, address, message, announce) = producer.prepare(id, call).await?;
        Ok(Prepared::Ready(Some(Box::new(Outgoing::new(needs, address, message))), Some(announce.boxed())))
    }
}

#[async_trait]
impl Sender for AppSender {
    async fn prepare(&self, runs: Vec<Run>) -> Vec<Prepared> {
        let prepare = async |run: Run| {
            let call = self.app.periodic()[run.entry].call.clone();
            self.prepare_one(run.task_id, call).await.unwrap_or_else(|error| match error {
                SendError::Broker(error) if error.is_recoverable() => Prepared::Postponed(error.to_string()),
                error => Prepared::Failed(error.to_string()),
            })
        };
        join_all(runs.into_iter().map(prepare)).await
    }
}
