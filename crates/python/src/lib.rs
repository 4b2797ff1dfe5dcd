//! Runs the tasks of an unchanged Python Celery app, in its own Python processes.
//!
//! - [`host`] has the Python processes: the main process, which has imported the app, and the children that it forks.
//!   `crates/python/README.md` describes the protocol.
//! - [`pool`] runs the worker's requests in them. What interrupts a task is in `pool/interrupt.rs`.
//! - [`celery_pool`] runs them by Celery's classes instead, for an app that has its own request, strategy or pool class.
//! - [`report`] has the app's settings, tasks and queues as Python reports them, and the worker's settings made from these.
//! - [`signals`] sends the signals of Celery's main process to the app.
//! - [`bootsteps`] starts and stops the app's own bootsteps.
//! - [`beat`] connects the app's periodic tasks with the scheduler, and [`client`] links a scheduler or a monitor with the app.
//! - [`control`] handles remote control in the app's own serializers.
//!
//! This crate is internal, and any release may change it. Programs use the crate `celeriac`.

#![warn(unreachable_pub)]

pub mod beat;
pub mod bootsteps;
pub mod celery_pool;
pub mod client;
pub mod control;
pub mod host;
pub mod pool;
pub mod report;
pub mod signals;
pub mod stacks;
mod task_call;
