//! For how long a session, which is one consumer of a broker's queues, can be sure that its deliveries are still its
//! own.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::time::Instant;

/// The time up to which the broker gives the deliveries of a session to nobody else.
///
/// A process that was frozen or cut off learns only later that it has lost its session. The transport keeps extending
/// the claim while all is well, and a worker starts no task whose delivery the claim does not cover.
#[derive(Debug)]
pub struct Claim {
    created: Instant,
    /// In milliseconds since `created`.
    until: AtomicU64,
    /// The deliveries up to this tag are no longer the session's, whatever the time.
    forfeited: AtomicU64,
}

impl Default for Claim {
    fn default() -> Self {
        Claim { created: Instant::now(), until: AtomicU64::new(0), forfeited: AtomicU64::new(0) }
    }
}

impl Claim {
    /// Lets it hold at least up to this time.
    pub fn extend(&self, until: Instant) {
        self.until.fetch_max(self.millis(until), Ordering::Release);
    }

    /// Lets it hold at most up to this time.
    pub fn shorten(&self, until: Instant) {
        self.until.fetch_min(self.millis(until), Ordering::Release);
    }

    /// Whether it holds now.
    pub fn holds(&self) -> bool {
        self.millis(Instant::now()) < self.until.load(Ordering::Acquire)
    }

    /// Whether it holds now for the delivery with this tag.
    pub fn covers(&self, tag: u64) -> bool {
        self.holds() && tag > self.forfeited.load(Ordering::Relaxed)
    }

    /// Gives up the deliveries up to this tag for good.
    pub(crate) fn forfeit(&self, tag: u64) {
        self.forfeited.fetch_max(tag, Ordering::Relaxed);
    }

    fn millis(&self, at: Instant) -> u64 {
        at.saturating_duration_since(self.created).as_millis().try_into().unwrap_or(u64::MAX)
    }
}
