//! When other workers get the messages that a worker holds.

use std::time::Duration;

/// The header of a message that has used up its deliveries. Its rejection is final, whatever the terms.
pub const DEAD_LETTER_REASON: &str = "celeriac_dead_letter_reason";

/// The header of a message that others have taken from a dead worker before the visibility timeout. It has that worker's last
/// sign of life, in seconds since 1970.
pub const ABANDONED_AT: &str = "celeriac_abandoned_at";

/// The terms of a worker's leases. Without `returns_early` and `renews`, a lease ends with the visibility timeout, as
/// Celery's does.
#[derive(Debug, Clone, Copy)]
pub struct LeaseTerms {
    /// The silence after which the worker counts as dead.
    pub lost_after: Duration,
    /// Whether its messages return then, or as soon as its death is certain.
    pub returns_early: bool,
    /// Whether its late tasks may start again then. Otherwise a broker returns none early without [`ABANDONED_AT`].
    pub restarts_early: bool,
    /// Whether it keeps them for as long as it lives.
    pub renews: bool,
    /// Whether a message that it rejects stays with the broker.
    pub keeps_rejected: bool,
    /// With so many leases, its pool would block Celery's loop, which then looks for no overdue ones.
    pub blocks_at: Option<u64>,
}

impl From<Duration> for LeaseTerms {
    fn from(lost_after: Duration) -> Self {
        LeaseTerms {
            lost_after,
            returns_early: true,
            restarts_early: true,
            renews: true,
            keeps_rejected: false,
            blocks_at: None,
        }
    }
}
