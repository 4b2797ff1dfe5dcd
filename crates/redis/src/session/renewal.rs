//! Renews the leases of a session, so that no Python worker takes them for abandoned.

use std::pin::Pin;
use std::time::Duration;

use celeriac_broker::Error;
use tokio::time::{Instant, Sleep, sleep_until};

use super::session_leases::SessionLeases;
use crate::error::is_temporary;

/// How long a round takes in which each lease is renewed once, unless a quarter of the visibility timeout is less.
const ROUND: Duration = Duration::from_secs(10);
/// The most leases that are renewed per second. More leases lengthen the round, since Redis has other work too.
const MAX_RATE: usize = 10_000;
/// How many leases one script renews. Redis serves nobody else for that time, a few milliseconds.
const BATCH: usize = 1_000;

/// The current round.
pub(super) struct LeaseRenewal {
    /// The leases that are still to be renewed.
    remaining: Vec<u64>,
    /// When the next batch is due.
    next: Instant,
    /// The timer for `next`. It is kept: the session's loop calls `due` in each turn, and new timers are costly.
    timer: Option<Pin<Box<Sleep>>>,
    /// Time between two batches.
    pause: Duration,
    max_round: Duration,
    /// Whether Redis refused the last batch.
    is_refused: bool,
}

impl LeaseRenewal {
    pub(super) fn new(visibility_timeout: Duration) -> Self {
        LeaseRenewal {
            remaining: Vec::new(),
            next: Instant::now(),
            timer: None,
            pause: Duration::ZERO,
            max_round: visibility_timeout / 4,
            is_refused: false,
        }
    }

    /// Waits until a batch is to be renewed.
    pub(super) async fn due(&mut self) {
        self.timer.get_or_insert_with(|| Box::pin(sleep_until(self.next))).await;
    }

    /// Renews a batch. `held` returns all leases, for the next round.
    pub(super) async fn renew(
        &mut self,
        leases: &SessionLeases,
        held: impl FnOnce() -> Vec<u64>,
    ) -> Result<(), Error> {
        if self.remaining.is_empty() {
            self.remaining = held();
            self.pause = pause(self.remaining.len(), self.max_round);
        }
        (self.next, self.timer) = (Instant::now() + self.pause, None);
        // Leases that have ended since the start of the round are ignored by the script.
        let batch = self.remaining.split_off(self.remaining.len().saturating_sub(BATCH));
        match leases.renew(&batch).await {
            Err(error) if is_temporary(&error) => {
                if !std::mem::replace(&mut self.is_refused, true) {
                    tracing::warn!("Cannot renew leases, trying again: {error}");
                }
                self.remaining.extend(batch);
            }
            renewed => {
                renewed?;
                self.is_refused = false;
            }
        }
        Ok(())
    }
}

/// Time between the batches of a round that renews so many leases.
fn pause(leases: usize, max_round: Duration) -> Duration {
    let batches = leases.div_ceil(BATCH).max(1);
    let round = ROUND.max(Duration::from_secs((leases / MAX_RATE) as u64)).min(max_round);
    round / u32::try_from(batches).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_leases_are_renewed_more_slowly_but_before_they_expire() {
        let hour = Duration::from_secs(3600);
        for (leases, max_round, seconds) in [
            (1, hour, 10.0),
            (BATCH, hour, 10.0),
            (BATCH + 1, hour, 5.0),
            (100 * BATCH, hour, 0.1),
            (1_000_000, hour, 0.1),
            (1_000_000, Duration::from_secs(10), 0.01),
        ] {
            assert_eq!(pause(leases, max_round).as_secs_f64(), seconds, "{leases}");
        }
    }
}
