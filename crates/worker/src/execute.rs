//! The life of a request from its runner to its settlement.
//!
//! ```text
//! native.rs ──▶ run.rs ──▶ time_limits.rs        runs the code of the task within its limits
//!   runners       │
//!                 └──────▶ outcome.rs, retry.rs  success, failure, retry: callbacks, result, settlement
//!                             ├──▶ finisher.rs   frees the slot of a short task before its result is stored
//!                             └──▶ tracer.rs     stores results and reports revoked tasks
//!                                     └──▶ base/outbox.rs   keeps each write until its server takes it
//! ```
//!
//! `run_steps` in `run.rs` names the steps. Their order is the one of `celery/app/trace.py`: callbacks are sent before
//! the result is stored, and a late acknowledgement comes last. A worker that dies in between repeats a step instead of
//! losing it. All executors end a task by `end.rs`.
//!
//! What happens at a time limit of a native task is in `time_limits.rs`. Python tasks have an executor of
//! their own in the crate `celeriac-python`, which implements [`Executor`] and [`Backend`].

mod ack_ahead;
mod autoscaler;
mod backend;
mod commit;
mod end;
mod executor;
mod finisher;
mod load;
mod native;
mod native_backend;
mod outcome;
mod overruns;
mod pool;
mod repeats;
mod retry;
mod run;
mod run_queue;
mod threads;
mod time_limits;
mod tracer;
mod unreadable;
mod unrun;

pub(crate) use self::autoscaler::Autoscaler;
pub use self::backend::{Backend, Dismissal, Loss};
pub(crate) use self::executor::ExecutorFactory;
pub use self::executor::{Blocking, Executor, ExecutorContext, HostedExecutor, PoolStats};
pub(crate) use self::native::NativeExecutor;
pub(crate) use self::pool::Pool;
pub(crate) use self::threads::Threads;
pub(crate) use self::tracer::Tracer;
pub use self::unrun::Unrun;
