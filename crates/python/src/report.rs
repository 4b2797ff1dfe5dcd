//! The app as Python reports it after its start (`python/celeriac/report`), and the worker's settings made from that.

mod app;
mod broker;
mod command;
mod error;
pub(crate) mod fields;
mod float_limits;
mod main_options;
pub(crate) mod queues;
pub(crate) mod settings;
mod tasks;
mod worker_options;

pub use app::Report;
pub use broker::Broker;
pub use command::Command;
pub use error::ReportError;
pub use float_limits::FloatLimits;
pub(crate) use tasks::added_tasks;
pub use worker_options::{Identity, WorkerOptions};
