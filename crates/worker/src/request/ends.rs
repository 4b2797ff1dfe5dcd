//! Measures how many requests end, and how long their tasks take.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The mean is about that of so many tasks.
const MEMORY: u64 = 64;
/// A task counts as this long at most, so that it is forgotten after a few hundred short ones.
const LONGEST: f64 = 60.0;

/// The requests that have ended. Threads that end one at the same moment may lose a duration, but no count.
#[derive(Default)]
pub(crate) struct Ends {
    count: AtomicU64,
    /// In seconds, as the bits of a float.
    mean: AtomicU64,
}

impl Ends {
    pub(super) fn add(&self, seconds: f64) {
        let count = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        let mean = f64::from_bits(self.mean.load(Ordering::Relaxed));
        let mean = mean + (seconds.clamp(0.0, LONGEST) - mean) / count.min(MEMORY) as f64;
        self.mean.store(mean.to_bits(), Ordering::Relaxed);
    }

    pub(crate) fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// The mean duration of the last tasks.
    pub(crate) fn mean(&self) -> Duration {
        Duration::try_from_secs_f64(f64::from_bits(self.mean.load(Ordering::Relaxed))).unwrap_or_default()
    }
}
