//! Runs the tasks of an unchanged Python Celery app, in Python processes that this crate starts and watches.
//!
//! - [`host`] has the Python processes: a zygote that has imported the app, the children that it forks, and a service for
//!   what only Python can do. `docs/internals/python-host.md` describes the protocol.
//! - [`pool`] runs the worker's requests in them. What interrupts a task is in `pool/interrupt.rs`.
//! - [`report`] has the app's settings, tasks and queues as Python reports them, and the worker's settings made from these.
//! - [`signals`] sends the signals of Celery's main process to the app.
//! - [`bootsteps`] starts and stops the app's own bootsteps.
//! - [`control`] handles remote control in the app's own serializers.

pub mod bootsteps;
pub mod control;
pub mod host;
pub mod pool;
pub mod report;
pub mod signals;
mod task_call;
