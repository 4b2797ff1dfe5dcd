//! The retry policy that Celery's stores share (`celery/backends/base.py`, `retry_policy`), with jitter.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

/// The maximum number of retries.
pub(crate) const MAX_RETRIES: u32 = 20;
/// The same for the writes of workers, which wait by themselves. A retry replaces a connection that has ended unnoticed.
pub(crate) const WORKER_RETRIES: u32 = 1;

/// The delay before a retry, counted from 0: none before the first, then about a second, ± 25 %.
pub(crate) fn delay(retry: u32) -> Duration {
    match retry {
        0 => Duration::ZERO,
        _ => Duration::from_millis(750 + random() % 500),
    }
}

/// A random part of a delay: at least half of it.
pub(crate) fn jitter(delay: Duration) -> Duration {
    delay.mul_f64(0.5 + (random() % 1_000) as f64 / 2_000.0)
}

fn random() -> u64 {
    RandomState::new().hash_one(0)
}
