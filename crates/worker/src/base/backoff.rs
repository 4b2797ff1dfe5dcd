//! Pauses between retries.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Transport;
use tokio::time::Instant;

/// The first and the longest time between two checks whether a broker is reachable. With the spread, a worker is back
/// within two seconds.
const CHECK: Duration = Duration::from_millis(250);
const LONGEST_CHECK: Duration = Duration::from_millis(1400);
/// Workers that lost the same broker reconnect at random moments within this time.
const SPREAD: Duration = Duration::from_millis(500);

/// Pauses that double up to a limit. Each is a random part between half and the whole, so that a thousand
/// workers do not retry at the same moment.
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    limit: Duration,
    current: Duration,
}

impl Backoff {
    /// The first pause is about `first`, the longest about `limit`.
    pub fn new(first: Duration, limit: Duration) -> Self {
        Backoff { first, limit, current: first }
    }

    /// The next pause.
    #[allow(clippy::should_implement_trait)]
    pub fn next(&mut self) -> Duration {
        let whole = self.current;
        self.current = (self.current * 2).min(self.limit);
        whole.mul_f64(0.5 + 0.5 * random())
    }

    /// Starts again with the first pause.
    pub fn reset(&mut self) {
        self.current = self.first;
    }
}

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
    /// Before the first attempt.
    pub fn new(transport: Arc<dyn Transport>) -> Self {
        let pauses = Backoff::new(Duration::from_millis(500), Duration::from_secs(30));
        Reconnect { transport, pauses, checks: Backoff::new(CHECK, LONGEST_CHECK), was_away: false }
    }

    /// The longest time until the next attempt, for [`wait`](Self::wait).
    pub fn pause(&mut self) -> Duration {
        self.pauses.next()
    }

    /// Waits after a failed attempt, for a pause or until the broker is reachable again. Returns whether the
    /// broker was unreachable and came back.
    pub async fn wait(&mut self, pause: Duration) -> bool {
        let end = Instant::now() + pause;
        loop {
            match self.transport.is_reachable().await {
                true if std::mem::take(&mut self.was_away) => {
                    self.pauses.reset();
                    spread().await;
                    return true;
                }
                // The broker runs but refuses the connection: wait for the whole pause.
                true => {
                    tokio::time::sleep_until(end).await;
                    return false;
                }
                false => self.was_away = true,
            }
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return false;
            }
            tokio::time::sleep(left.min(self.checks.next())).await;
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

/// A random number in `0..1` whose density grows exponentially. Of up to `crowd` workers that each wait for this share of a
/// time, only a few come close to the first.
pub(crate) fn late_share(crowd: usize) -> f64 {
    let crowd = crowd.max(2) as f64;
    (1.0 + random() * (crowd - 1.0)).log(crowd)
}

/// A random number in `0..1`.
pub(crate) fn random() -> f64 {
    let (high, _) = uuid::Uuid::new_v4().as_u64_pair();
    (high >> 11) as f64 / (1u64 << 53) as f64
}
