//! The worker: its configuration by a program, and its life from the start to the end. No other folder uses this one.
//!
//! A *step* is what Celery calls a bootstep, and a *native* task is written in Rust. `assemble.rs` builds the state
//! that the steps share, the [`Consumer`]. `run.rs` runs the steps of `builtin_steps.rs` in the order of
//! `blueprint.rs`, through the states of `shared/lifecycle.rs`. `statedb.rs` keeps the *state file* (`--statedb`).

mod assemble;
mod blueprint;
mod builtin_steps;
mod connect;
mod parts;
mod ready;
mod run;
mod second_broker;
mod send_events;
mod statedb;

use std::pin::pin;
use std::sync::{Arc, OnceLock};

use celeriac_broker::description::priority_order::UNSTATED;
use celeriac_cluster::state::Worker as Member;
use celeriac_protocol::Value;

use self::assemble::Assembly;
use self::blueprint::Blueprint;
pub use self::parts::{Host, Parts};
use self::statedb::StateDb;
use crate::base::shutdown::{Shutdown, ShutdownHandle};
use crate::broker::topology::Codec;
use crate::cluster::Handlers;
use crate::consume::uses_priorities;
use crate::control::{Commands, Handler};
use crate::error::{GraphError, WorkerError};
use crate::execute::{ExecutorContext, HostedExecutor};
use crate::health::{Health, Monitor};
use crate::limits::keep_during;
use crate::metrics::counters::Counters;
use crate::observe::events::Observer;
use crate::recovery::{judge_when_needed, report_during, take_referrals};
use crate::shared::{Consumer, Step};

/// A worker that runs the tasks of a program.
pub struct Worker {
    parts: Parts,
    assembly: Assembly,
    commands: Commands,
    handlers: Handlers,
    steps: Vec<Box<dyn Step>>,
    revoked: Vec<String>,
    /// Answers the health checks of the command line.
    monitor: Option<Arc<Monitor>>,
    /// Answers the program's own health checks, once it has called [`health`](Self::health).
    health: OnceLock<Health>,
}

impl Worker {
    /// Creates a worker, which starts with [`run`](Self::run).
    #[doc(hidden)]
    pub fn new(parts: Parts) -> Self {
        Worker {
            parts,
            assembly: Assembly::default(),
            commands: Commands::default(),
            handlers: Handlers::default(),
            steps: Vec::new(),
            revoked: Vec::new(),
            monitor: None,
            health: OnceLock::new(),
        }
    }

    /// Requests the shutdown of the worker, from anywhere.
    pub fn shutdown_handle(&self) -> ShutdownHandle {
        self.assembly.shutdown.clone()
    }

    /// The counters of the worker.
    pub fn counters(&self) -> Arc<Counters> {
        self.assembly.counters.clone()
    }

    /// The health checks and metrics of the worker, for the program's own HTTP server. A worker measures its tasks only
    /// after this call.
    pub fn health(&self) -> Health {
        self.health.get_or_init(Health::new).clone()
    }

    /// Adds a step. It starts after the steps that it requires, and before the worker is ready.
    #[must_use]
    pub fn step(mut self, step: impl Step + 'static) -> Self {
        self.steps.push(Box::new(step));
        self
    }

    /// Replaces the executor of native tasks. `create` is called when the worker starts.
    #[must_use]
    pub fn executor(
        mut self,
        create: impl FnOnce(ExecutorContext) -> HostedExecutor + Send + 'static,
    ) -> Self {
        self.assembly.executor = Some(Box::new(create));
        self
    }

    /// Runs native tasks on separate threads, which start with the first task, so that no task can delay
    /// messages and heartbeats. By default, tasks share the runtime of the worker.
    #[must_use]
    pub fn tasks_apart(mut self) -> Self {
        self.assembly.tasks_apart = true;
        self
    }

    /// Revokes these ids at the start. An id that the state file has too keeps the time of its revoke from that file.
    #[must_use]
    pub fn revoked(mut self, ids: Vec<String>) -> Self {
        self.revoked = ids;
        self
    }

    /// Sets an observer of what the worker does.
    #[must_use]
    pub fn observer(mut self, observer: Arc<dyn Observer>) -> Self {
        self.assembly.observer = Some(observer);
        self
    }

    /// Sets what answers the health checks and scrapes of the command line.
    #[doc(hidden)]
    #[must_use]
    pub fn monitor(mut self, monitor: Arc<Monitor>) -> Self {
        self.assembly.measures_tasks = monitor.measures_tasks;
        self.monitor = Some(monitor);
        self
    }

    /// Adds a remote control command, or replaces one.
    #[must_use]
    pub fn control_command(mut self, name: impl Into<String>, handler: impl Handler) -> Self {
        self.commands.add(name, handler);
        self
    }

    /// Marks these remote control commands of the program as read-only, so that no other command waits for them.
    #[doc(hidden)]
    #[must_use]
    pub fn reading_commands(mut self, names: impl IntoIterator<Item = String>) -> Self {
        self.commands.reading.extend(names);
        self
    }

    /// Lets later remote control commands overtake one of the program's own that is slow. This is for commands that wait
    /// for another process, so that they cannot delay a revoke.
    #[must_use]
    pub fn overtake_slow_commands(mut self) -> Self {
        self.commands.may_overtake = true;
        self
    }

    /// Sets a codec for control messages for which Rust has no serializer. A worker that accepts no serializer of
    /// Rust's also gossips with it.
    #[must_use]
    pub fn control_codec(mut self, codec: Arc<dyn Codec>) -> Self {
        self.assembly.codec = Some(codec);
        self
    }

    /// Sets the codec of events, if Rust does not have their serializer.
    #[doc(hidden)]
    #[must_use]
    pub fn event_codec(mut self, codec: Arc<dyn Codec>) -> Self {
        self.assembly.event_codec = Some(codec);
        self
    }

    /// Adds a handler that is called when another worker comes online.
    #[must_use]
    pub fn on_node_join(mut self, handler: impl Fn(&Member) + Send + Sync + 'static) -> Self {
        self.handlers.node_join.push(Box::new(handler));
        self
    }

    /// Adds a handler that is called when another worker shuts down.
    #[must_use]
    pub fn on_node_leave(mut self, handler: impl Fn(&Member) + Send + Sync + 'static) -> Self {
        self.handlers.node_leave.push(Box::new(handler));
        self
    }

    /// Adds a handler that is called when the heartbeats of another worker are missing.
    #[must_use]
    pub fn on_node_lost(mut self, handler: impl Fn(&Member) + Send + Sync + 'static) -> Self {
        self.handlers.node_lost.push(Box::new(handler));
        self
    }

    /// Sets the handler for elections with this topic that the worker wins. It is called with the action of
    /// the election. By default, the topic `task` sends a task.
    #[must_use]
    pub fn on_elected(
        mut self,
        topic: impl Into<String>,
        handler: impl Fn(&Arc<Consumer>, Value) + Send + Sync + 'static,
    ) -> Self {
        self.handlers.elected.insert(topic.into(), Box::new(handler));
        self
    }

    /// Sets the handler for won elections of all topics that have none of their own, `task` included.
    #[doc(hidden)]
    #[must_use]
    pub fn on_any_elected(mut self, handler: impl Fn(&str, Value) + Send + Sync + 'static) -> Self {
        self.handlers.any_elected = Some(Box::new(handler));
        self
    }

    /// The graph of the steps in the language of `dot`.
    ///
    /// # Errors
    /// When the steps cannot be ordered.
    pub fn graph(self) -> Result<String, GraphError> {
        Ok(Blueprint::new(builtin_steps::all(self.steps, self.commands, self.handlers))?.dot())
    }

    /// Like [`run`](Self::run), and starts a warm shutdown when `signal` completes.
    ///
    /// When the worker has ended, for whichever reason, its [`shutdown_handle`](Self::shutdown_handle) has reached
    /// [`Shutdown::Warm`]. An HTTP server that waits for that ends together with the worker.
    ///
    /// # Errors
    /// Those of [`run`](Self::run).
    pub async fn run_until(self, signal: impl Future) -> Result<(), WorkerError> {
        let shutdown = self.shutdown_handle();
        let mut running = pin!(self.run());
        let ended = tokio::select! {
            ended = &mut running => Some(ended),
            _ = signal => None,
        };
        shutdown.request(Shutdown::Warm);
        match ended {
            Some(ended) => ended,
            None => running.await,
        }
    }

    /// Runs the worker until its shutdown. It connects again after each loss, as often as the settings allow.
    ///
    /// The worker ends in this order: it takes no more deliveries, and tasks that have not started go back to
    /// their queues. Running tasks finish, or are cancelled after a deadline. Results and acknowledgements
    /// are sent. The consuming connection closes. The producer and the result store stay open for other
    /// users.
    ///
    /// # Errors
    /// When the broker cannot be used and no retry is left or would help, the state file cannot be used, the
    /// result store cannot keep checkpoints, limits have no store, priorities have no order, or the steps cannot be ordered.
    pub async fn run(self) -> Result<(), WorkerError> {
        let Worker { parts, mut assembly, commands, handlers, steps, revoked, monitor, health } = self;
        let Parts { settings, app, transport, store, producer, registry, limits, .. } = &parts;
        if assembly.executor.is_none() {
            let is_durable = transport.capabilities().durable;
            registry.check_checkpoints(store.name(), is_durable).map_err(WorkerError::Settings)?;
        }
        if !celeriac_limits::is_off(app.config.celeriac_limits_url.as_deref()) {
            registry.check_enforcement(limits.is_some()).map_err(WorkerError::Settings)?;
        }
        if transport.quirks().lacks_priority_order
            && (uses_priorities(settings, registry) || producer.gives_priorities())
        {
            return Err(WorkerError::Settings(UNSTATED.to_owned()));
        }
        let health = health.into_inner().map(|health| health.0);
        assembly.measures_tasks |= health.is_some();
        let mut blueprint = Blueprint::new(builtin_steps::all(steps, commands, handlers))?;
        // `acknowledged` has the messages that the previous process finished, in case the broker delivers them again.
        let (file, acknowledged) = statedb::open(settings.statedb.as_deref()).await?.unzip();
        let consumer = Arc::new(assembly.assemble(parts, acknowledged.unwrap_or_default()));
        let mut statedb = None;
        if let Some(file) = file {
            match StateDb::start(consumer.clone(), file).await {
                Ok(started) => statedb = Some(started),
                Err(error) => {
                    consumer.pool.cancel().await;
                    return Err(error);
                }
            }
        }
        consumer.revokes.take_over(&revoked); // revokes these ids
        blueprint.include(&consumer); // removes the steps that this worker does not have
        if consumer.second_broker.is_some() {
            second_broker::separate(&mut blueprint); // gives the steps of that broker their own connection
        }
        let running = async {
            let running = with_recovery(&consumer, run::run(&consumer, &mut blueprint));
            // `keep_during` talks to the limit store meanwhile, and `keeper` deletes the oldest kept failed tasks.
            let running = Box::pin(keep_during(&consumer, running));
            let Some(keeper) = &consumer.keeper else { return running.await };
            tokio::select! {
                never = keeper.enforce_limits() => never,
                outcome = running => outcome,
            }
        };
        let watch = async |monitor: Option<Arc<Monitor>>| match monitor {
            Some(monitor) => monitor.watch(&consumer).await,
            None => std::future::pending().await,
        };
        let outcome = tokio::select! {
            biased;
            never = watch(monitor) => never,
            never = watch(health) => never,
            outcome = running => outcome,
        };
        if let Some(statedb) = statedb {
            statedb.close().await;
        }
        outcome
    }
}

/// Runs `life`. Meanwhile the worker reports its tasks to the recovery log, becomes the judge when one is needed, and
/// carries out the verdicts that another judge has referred to it.
async fn with_recovery<T>(consumer: &Arc<Consumer>, life: impl Future<Output = T>) -> T {
    let Some(log) = &consumer.recovery else { return life.await };
    let judging = async {
        tokio::select! {
            biased;
            outcome = life => outcome,
            never = Box::pin(judge_when_needed(consumer, log)) => never,
            never = Box::pin(take_referrals(consumer, log)) => never,
        }
    };
    report_during(consumer, log, Box::pin(judging)).await
}
