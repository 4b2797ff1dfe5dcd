//! The worker: it receives task messages from a broker, runs the tasks, and stores their results.
//!
//! The modules form layers. Each one only imports those below it, and `cargo xtask lint` rejects cycles
//! between files.
//!
//! | layer, from the top | contains |
//! |---|---|
//! | `worker` | [`Worker`], and the order in which its steps start and stop |
//! | `control`, `cluster`, `monitor` | remote control; heartbeats, mingle and gossip; health checks and scrapes |
//! | `consume` | from a delivery to a request: prefetch limit, ETA, rate limits, watchdog |
//! | `step`, `consumer` | the interface of steps, and the [`Consumer`] that they share |
//! | `execute` | executors, time limits, outcomes and retries of native tasks |
//! | `canvas`, `publish`, `events`, `revokes` | workflows; sending tasks; events; revoked tasks |
//! | `failed` | the messages of failed tasks, kept for a retry |
//! | `connection`, `request`, `acks` | the connection that consumes; requests; settling deliveries |
//! | `task`, `topology`, `settings`, `metrics` and the other files | plain data |
//!
//! `lifecycle` describes the states of a worker, and where to look when one does not consume.
//!
//! This crate uses brokers and result stores by their traits only. It traps no signals and prints nothing: a
//! program passes a transport, and ends the worker by its [`ShutdownHandle`].

mod acks;
mod autoscale;
mod backoff;
#[doc(hidden)]
pub mod canvas;
mod cluster;
mod cluster_traffic;
mod connection;
mod consume;
mod consumer;
pub mod control;
mod counters;
mod error;
mod events;
mod execute;
#[doc(hidden)]
pub mod failed;
mod lifecycle;
mod lock;
#[doc(hidden)]
pub mod main_pid;
mod metrics;
mod monitor;
mod old_names;
mod publish;
mod request;
mod revokes;
pub mod settings;
mod shutdown;
pub mod spans;
mod statedb;
mod step;
pub mod task;
mod topology;
pub mod wall;
mod worker;

pub use autoscale::Autoscale;
pub use backoff::{Backoff, Reconnect};
#[doc(hidden)]
pub use cluster::members_with_load;
pub use cluster_traffic::ClusterTraffic;
pub use consumer::{Cluster, Consumer};
pub use counters::{Counters, TaskState};
pub use error::{GraphError, SendError, WorkerError};
pub use events::{Dispatcher, Observer};
pub use execute::{Backend, Executor, ExecutorContext, HostedExecutor, PoolStats};
#[doc(hidden)]
pub use metrics::Exposition;
pub use monitor::{ChildProcesses, Health, Monitor, NotHealthy, Probe};
pub use old_names::*;
pub use publish::{Call, CallOptions, Expires, Producer, ProducerSettings};
pub use request::{Origin, Policy, Progress, Request, RequestInfo, Stage, TaskEntry};
pub use revokes::{Revocation, Revokes};
pub use settings::{GossipMode, Settings};
pub use shutdown::{Shutdown, ShutdownHandle};
pub use step::{Include, Step};
pub use task::{
    ArgumentError, Failure, NativeTask, Next, Rate, RateError, Registry, Replaced, RetryOptions, Run, Task,
    TaskError, TaskOptions,
};
#[doc(hidden)]
pub use task::{Period, Replacement, StateType};
pub use topology::{ClusterExchange, ControlSettings, EventSettings, Queues, TaskQueue};
pub use worker::Worker;
