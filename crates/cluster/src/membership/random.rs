use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use super::hash::mix;

/// Random delays (splitmix64). The same seed gives the same sequence, so that simulated runs can be repeated.
#[derive(Debug)]
pub(super) struct Random(AtomicU64);

impl Random {
    pub(super) fn new(seed: u64) -> Self {
        Random(seed.into())
    }

    /// A number of at least 0 and less than `end`.
    pub(super) fn below(&self, end: f64) -> f64 {
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        let state = self.0.fetch_add(STEP, Relaxed).wrapping_add(STEP);
        (mix(state) >> 11) as f64 / (1_u64 << 53) as f64 * end
    }
}
