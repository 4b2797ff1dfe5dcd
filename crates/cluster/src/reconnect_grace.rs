//! After an outage of the broker, workers reconnect at different times. During a grace time, silent ones are not lost.

/// Seconds after a reconnect, ours or the last one of another worker, in which others may come back as well.
const GRACE: f64 = 15.0;
/// The longest pause, in seconds, that Celery's workers make between two
/// attempts to connect. Their pauses grow while the broker is away, up to about the time that it has been
/// away.
const MAX_RETRY_PAUSE: f64 = 32.0;

/// The time after our last reconnect in which workers that are not heard do not count as lost. All times are
/// in seconds of one clock.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReconnectGrace {
    since: f64,
    until: f64,
}

impl Default for ReconnectGrace {
    /// There was no reconnect yet.
    fn default() -> Self {
        ReconnectGrace { since: f64::MIN, until: f64::MIN }
    }
}

impl ReconnectGrace {
    /// Starts the grace time, after this worker was disconnected for `away` seconds. A later end from an earlier,
    /// longer outage is kept, since other workers may still be in their pause from that one.
    pub(crate) fn reconnect(&mut self, now: f64, away: f64) {
        let until = self.until.max(now + GRACE + away.clamp(0.0, MAX_RETRY_PAUSE));
        *self = ReconnectGrace { since: now, until };
    }

    /// Prolongs the grace time, because another worker has just come back: a busy broker may keep further ones waiting.
    pub(crate) fn extend(&mut self, now: f64) {
        if self.is_running(now) {
            self.until = self.until.max(now + GRACE);
        }
    }

    /// When this worker reconnected.
    pub(crate) fn since(&self) -> f64 {
        self.since
    }

    /// The end of the grace time.
    pub(crate) fn until(&self) -> f64 {
        self.until
    }

    /// Whether this worker reconnected less than 15 s ago.
    pub(crate) fn is_recent(&self, now: f64) -> bool {
        (self.since..self.since + GRACE).contains(&now)
    }

    /// Whether workers that were not heard since our reconnect may still be reconnecting.
    pub(crate) fn is_running(&self, now: f64) -> bool {
        (self.since..self.until).contains(&now)
    }
}
