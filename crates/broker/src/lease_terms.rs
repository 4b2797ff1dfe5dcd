//! When other workers get the messages that a worker holds.

use std::time::Duration;

/// The header of a message that has reached its limit of deliveries. Its rejection is final, even with
/// `keeps_rejected`.
pub const DEAD_LETTER_REASON: &str = "celeriac_dead_letter_reason";

/// The header of a message that was requeued from a dead worker before the visibility timeout. Its value is the time of
/// that worker's last sign of life, in seconds since 1970.
pub const ABANDONED_AT: &str = "celeriac_abandoned_at";

/// The terms of a worker's leases. Without `returns_early` and `renews`, a lease ends with the visibility timeout, as
/// Celery's does.
#[derive(Debug, Clone, Copy)]
pub struct LeaseTerms {
    /// The silence after which the worker counts as dead.
    pub lost_after: Duration,
    /// Whether the worker's messages are requeued after `lost_after`, or sooner if its death is certain.
    pub returns_early: bool,
    /// Whether its late tasks may run again that early. If not, a broker requeues a message early only if it can add
    /// [`ABANDONED_AT`], which tells the next worker how long to wait.
    pub restarts_early: bool,
    /// Whether the worker renews its leases for as long as it lives.
    pub renews: bool,
    /// Whether a message that it rejects stays with the broker.
    pub keeps_rejected: bool,
    /// With so many messages, Celery's pool would block its worker's loop, which then stops requeueing messages whose
    /// visibility timeout has passed. The Redis transport imitates that. `None` if the pool never blocks.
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
