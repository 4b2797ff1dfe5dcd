//! Lamport's logical clock, which orders the messages of workers.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The largest value that is accepted from a peer: 2^62.
///
/// From there, a clock has 2^62 ticks left before it exceeds the 64-bit integers of AMQP's tables. Larger
/// values can only be forged; they are ignored.
const MAX_PEER: u64 = 1 << 62;

/// Lamport's logical clock (`kombu/clocks.py`). It ticks with each message that is sent, and moves past the
/// clock of each message that is received.
#[derive(Debug, Default)]
pub struct LamportClock(AtomicU64);

impl LamportClock {
    /// A clock that starts at `value`.
    pub fn new(value: u64) -> Self {
        LamportClock(AtomicU64::new(value.min(MAX_PEER)))
    }

    /// The current value.
    pub fn value(&self) -> u64 {
        self.0.load(Relaxed)
    }

    /// Ticks once, before a message is sent. Returns the new value.
    pub fn forward(&self) -> u64 {
        self.0.fetch_add(1, Relaxed) + 1
    }

    /// Moves past a peer's value, when its message is received. Returns the new value.
    ///
    /// A value above 2^62 is ignored, and the clock ticks by one. It can neither overflow nor stop.
    pub fn adjust(&self, other: u64) -> u64 {
        let other = if other > MAX_PEER { 0 } else { other };
        let tick = |value: u64| value.max(other) + 1;
        tick(self.0.update(Relaxed, Relaxed, tick))
    }
}
