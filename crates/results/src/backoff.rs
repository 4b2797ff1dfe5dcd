//! The retry policy that Celery's stores share (`celery/backends/base.py`, `retry_policy`), with jitter.

use std::time::Duration;

use celeriac_broker::backoff::random;

/// The maximum number of retries.
pub(crate) const MAX_RETRIES: u32 = 20;
/// The maximum for the writes of workers, which retry by themselves. One retry gets past a dead connection.
pub(crate) const WORKER_RETRIES: u32 = 1;

/// The delay before a retry, counted from 0: none before the first, then about a second, ± 25 %.
pub(crate) fn delay(retry: u32) -> Duration {
    match retry {
        0 => Duration::ZERO,
        _ => Duration::from_secs_f64(0.75 + random() / 2.0),
    }
}
