//! Random pauses, so that a thousand workers do not retry at the same moment.

use std::time::Duration;

/// Pauses that double up to a limit, each with [`jitter`].
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    limit: Duration,
    current: Duration,
}

impl Backoff {
    /// The first pause is at most `first`, the longest at most `limit`.
    pub fn new(first: Duration, limit: Duration) -> Self {
        Backoff { first, limit, current: first }
    }

    /// The next pause.
    pub fn pause(&mut self) -> Duration {
        let whole = self.current;
        self.current = whole.saturating_mul(2).min(self.limit);
        jitter(whole)
    }

    /// Starts again with the first pause.
    pub fn reset(&mut self) {
        self.current = self.first;
    }
}

/// A random part of a pause, at least half of it.
pub fn jitter(pause: Duration) -> Duration {
    pause.mul_f64(0.5 + 0.5 * random())
}

/// A random number in `0..1` whose density grows exponentially. If up to `crowd` workers each wait for such a share of
/// a period, most wait long. Only a few act at nearly the same time as the first, so the others can still hold back.
pub fn late_share(crowd: usize) -> f64 {
    let crowd = crowd.max(2) as f64;
    (1.0 + random() * (crowd - 1.0)).log(crowd)
}

/// A random number in `0..1`.
pub fn random() -> f64 {
    // The first 48 bits of a UUID have none of its fixed ones.
    (uuid::Uuid::new_v4().as_u128() >> 80) as f64 / (1u64 << 48) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_up_to_their_limit_and_differ() {
        let mut pauses = Backoff::new(Duration::from_secs(2), Duration::from_secs(8));
        for whole in [2, 4, 8, 8] {
            assert!((whole / 2..whole).contains(&pauses.pause().as_secs()));
        }
        let first = pauses.pause();
        assert!((0..20).any(|_| pauses.pause() != first));
        pauses.reset();
        assert_eq!(pauses.pause().as_secs(), 1);
    }
}
