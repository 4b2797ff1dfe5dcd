//! What a worker counts and measures, and the text format of Prometheus. `health/scrape.rs` adds the state of the worker.

pub(crate) mod counters;
mod exposition;
mod histogram;
mod tasks;
pub(crate) mod traffic;

pub use self::exposition::Exposition;
pub use self::tasks::send_time;
pub(crate) use self::tasks::{Measurement, TaskMetrics};
