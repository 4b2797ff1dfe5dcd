//! What a worker reports about itself and its tasks.
//!
//! | module | reports | to |
//! |---|---|---|
//! | `events` | Celery's events | monitors, and the program's observer |
//! | `counters` | how many tasks reached each state | `inspect stats`, scrapes and the program |
//! | `metrics` | how long tasks wait and run | scrapes |
//! | `health` | the answers to health checks and scrapes | Kubernetes, Prometheus |
//! | `spans` | the sending and running of each task | distributed tracing |

pub(crate) mod counters;
pub(crate) mod events;
pub(crate) mod health;
pub(crate) mod metrics;
pub mod spans;
