//! The worker: it receives task messages from a broker, runs the tasks, and stores their results.
//!
//! A task passes these folders in order. `run_steps` in `execute/run.rs` shows the run of a native task as named steps.
//!
//! | folder | what happens to the task |
//! |---|---|
//! | `broker` | its queue is declared, and a connection delivers its message |
//! | `consume` | its message is read |
//! | `dispatch` | it waits for its ETA, its rate limit and a slot, or is left to another worker |
//! | `limits` | if it has limits, it waits in their store, and a worker with a free slot takes it |
//! | `request` | the worker holds it as a [`Request`], which may be revoked |
//! | `execute` | it runs within its time limits, and its outcome is stored or it is retried |
//! | `publish` | what follows it is sent: callbacks, the rest of its chain, the body of its chord |
//! | `failed` | if it has failed for good, its message may be kept for a retry |
//! | `acks` | its message is settled; with early acknowledgement, before it runs |
//!
//! The other folders serve all tasks.
//!
//! | folder | contains |
//! |---|---|
//! | `worker` | [`Worker`], its steps and the [`Consumer`] that they share, its states, shutdown, the state file |
//! | `control` | remote control |
//! | `cluster` | heartbeats, mingle and gossip |
//! | `recovery` | ends or recovers the tasks of workers that have died |
//! | `observe` | events, counters, metrics, health checks, spans |
//! | `task`, `settings` | what a program defines: native tasks with their options, and the settings |
//! | `base` | the wall clock, the process id, locks, backoff, log targets, threads for writes and large messages |
//!
//! `worker/lifecycle.rs` says where to look when a worker does not consume. `cargo xtask lint` rejects import cycles
//! between files.
//!
//! This crate uses brokers and result stores by their traits only. It traps no signals and prints nothing: a
//! program passes a transport, and ends the worker by its [`ShutdownHandle`].

mod acks;
mod base;
mod broker;
mod cluster;
mod consume;
pub mod control;
mod dispatch;
mod error;
mod execute;
#[doc(hidden)]
pub mod failed;
mod limits;
mod observe;
mod old_names;
mod publish;
mod recovery;
mod request;
pub mod settings;
pub mod task;
mod worker;

pub use base::backoff::{Backoff, Reconnect};
pub use base::wall;
#[doc(hidden)]
pub use base::{main_pid, offload, spool};
pub use broker::topology::{ClusterExchange, ControlSettings, EventSettings, Queues, TaskQueue};
#[doc(hidden)]
pub use cluster::members_with_load;
pub use cluster::traffic::ClusterTraffic;
pub use error::{GraphError, SendError, WorkerError};
pub use execute::{Backend, Blocking, Executor, ExecutorContext, HostedExecutor, PoolStats};
#[doc(hidden)]
pub use execute::{Dismissal, Loss};
#[doc(hidden)]
pub use limits::disobeying;
pub use observe::counters::{Counters, TaskState};
pub use observe::events::{Dispatcher, Observer};
pub use observe::health::{ChildProcesses, Health, Monitor, NotHealthy, Probe};
#[doc(hidden)]
pub use observe::metrics::{Exposition, send_time};
pub use observe::spans;
pub use old_names::*;
pub use publish::{Call, CallOptions, Expires, Producer, ProducerSettings};
#[doc(hidden)]
pub use publish::{Router, canvas};
#[doc(hidden)]
pub use recovery::RecoverySettings;
pub use request::revokes::{Revocation, Revokes};
pub use request::{Origin, Policy, Progress, Request, RequestInfo, Stage, TaskEntry};
#[doc(hidden)]
pub use request::{Outcome, Settlement, Start};
pub use settings::autoscale::Autoscale;
pub use settings::{GossipMode, Settings};
pub use task::{
    ArgumentError, CheckpointError, Each, Failure, LoopItem, LoopState, NativeTask, Next, Pages, Rate,
    RateError, Registry, Replaced, RetryOptions, Run, Task, TaskError, TaskOptions,
};
#[doc(hidden)]
pub use task::{Period, Replacement, StateType, Twin};
pub use worker::Worker;
pub use worker::consumer::{Cluster, Consumer};
pub use worker::shutdown::{Shutdown, ShutdownHandle};
pub use worker::step::{Include, Step};
