//! When a worker connects again after a loss.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Transport;
use celeriac_broker::backoff::{Backoff, random};
use tokio::time::Instant;

/// The first and the longest time between two checks whether a broker is reachable. With the spread, a worker is back
/// within two seconds.
const CHECK: Duration = Duration::from_millis(250);
const LONGEST_CHECK: Duration = Duration::from_millis(1400);
/// Workers that lost the same broker reconnect at random moments within this time.
const SPREAD: Duration = Duration::from_millis(500);

/// Schedules the attempts to connect again after a loss.
///
/// The pauses between attempts grow, because a thousand logins at a time can keep a broker down. A check
/// whether the broker [is reachable](Transport::is_reachable) is cheap, and ends a pause early.
#[derive(Debug)]
pub struct Reconnect {
    transport: Arc<dyn Transport>,
    pauses: Backoff,
    checks: Backoff,
    was_away: bool,
}

impl Reconnect {
    pub fn new(transport: Arc<dyn Transport>) -> Self {
        let pauses = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
        Reconnect { transport, pauses, checks: Backoff::new(CHECK, LONGEST_CHECK), was_away: false }
    }

    /// The longest time until the next attempt, for [`wait`](Self::wait).
    pub fn pause(&mut self) -> Duration {
        self.pauses.pause()
    }

    /// Waits after a failed attempt, for a pause or until the broker is reachable again. Returns whether the
    /// broker was unreachable and came back.
    pub async fn wait(&mut self, pause: Duration) -> bool {
        let end = Instant::now() + pause;
        loop {
            if self.transport.is_reachable().await {
                let is_back = std::mem::take(&mut self.was_away);
                if is_back {
                    self.pauses.reset();
                    spread().await;
                } else {
                    // The broker runs but refuses the connection: wait for the whole pause.
                    tokio::time::sleep_until(end).await;
                }
                return is_back;
            }
            self.was_away = true;
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }
            tokio::time::sleep(left.min(self.checks.pause())).await;
        }
    }

    /// Starts over after a successful attempt.
    pub fn reset(&mut self) {
        self.pauses.reset();
        self.checks.reset();
        self.was_away = false;
    }
}

/// Waits for a random time, so that workers which lost the same broker do not all log in at once.
pub(crate) async fn spread() {
    tokio::time::sleep(SPREAD.mul_f64(random())).await;
}
