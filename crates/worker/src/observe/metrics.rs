//! Measurements of tasks, and the text format of Prometheus. `health/scrape.rs` adds the state of the worker.

mod exposition;
mod histogram;
mod tasks;

pub use self::exposition::Exposition;
pub use self::tasks::send_time;
pub(crate) use self::tasks::{Measurement, TaskMetrics};
