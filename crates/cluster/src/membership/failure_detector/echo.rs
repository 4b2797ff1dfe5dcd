//! Measures whether a watcher, a worker that listens to all heartbeats, can trust what it hears.
//!
//! An *echo* is one of its own heartbeats that comes back through the same queue as those of the others. The echo's age
//! is the *lag* of that queue. Events before the first echo may be a *replay*: a RabbitMQ stream delivers older events
//! to a new subscriber.

use crate::membership::config::Time;

/// Seconds by which the own heartbeat may be late while a watcher declares others lost.
const JUDGE_MAX_DELAY: f64 = 0.5;
/// Seconds by which the pause between two arrivals may exceed the interval while a worker leads.
const LEAD_MAX_DELAY: f64 = 1.0;
/// The own heartbeat is missing, and not merely late, after this many events for each member.
const MAX_ROUNDS: usize = 5;
/// If echoes were missing for longer than this many seconds, the members' deadlines restart. Less may be a late check.
const SHORT_GAP: f64 = 0.75;
/// With more seconds of lag, an event may be from a worker that is already known to be gone.
const MAX_LAG: f64 = 1.0;
/// Seconds for which the measured lag is valid. Events that have waited in a neglected queue for longer than
/// that were sent at an unknown time.
const LAG_VALIDITY: f64 = 16.0;

/// The last of this worker's own heartbeats that came back.
#[derive(Debug, Default)]
pub(super) struct EchoMonitor {
    /// When the subscription became active, while there is one.
    since: Option<Time>,
    /// When the last heartbeat that came back was sent, by the monotonic clock.
    sent: Option<f64>,
    /// How many seconds it took: the lag of the queue.
    lag: f64,
    /// When a heartbeat was first found missing.
    missing_since: Option<f64>,
    /// When the last echo arrived.
    arrived: f64,
    /// Since when echoes have arrived without a gap.
    steady_since: f64,
    /// The number of other workers' events since the last echo, and when the last of them arrived.
    others: usize,
    last_other: f64,
}

/// How well a watcher hears.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    Good,
    /// Good again after a gap.
    Recovered,
    Deaf,
}

impl EchoMonitor {
    pub(super) fn start(now: Time) -> Self {
        let (since, missing_since) = (Some(now), Some(now.steady));
        EchoMonitor { since, missing_since, arrived: now.steady, ..EchoMonitor::default() }
    }

    pub(super) fn stop(&mut self) {
        self.since = None;
        self.sent = None;
    }

    /// One of our own events came back. Returns whether it is the first one that was sent since we listen;
    /// those before are replayed.
    pub(super) fn on_echo(&mut self, timestamp: f64, interval: f64, now: Time) -> bool {
        let is_first = self.sent.is_none();
        if is_first && self.since.is_none_or(|since| timestamp < since.wall) {
            return false;
        }
        self.lag = (now.wall - timestamp).max(0.0);
        self.sent = Some(now.steady - self.lag);
        if is_first || now.steady - self.arrived > interval + LEAD_MAX_DELAY {
            self.restart(now.steady);
        }
        (self.arrived, self.last_other, self.others) = (now.steady, now.steady, 0);
        is_first
    }

    pub(super) fn on_other(&mut self, now: f64) {
        self.others += 1;
        self.last_other = now;
    }

    /// Events may have been missed until now.
    pub(super) fn restart(&mut self, now: f64) {
        self.steady_since = now;
    }

    /// The seconds since `heard` in which a member has certainly sent nothing. They end one lag before the last echo was
    /// sent, because the member's heartbeats may take that much longer to reach the broker.
    pub(super) fn certain_silence(&self, heard: f64) -> f64 {
        self.sent.map_or(0.0, |sent| sent - self.lag - heard.max(self.steady_since))
    }

    /// Checks whether the own heartbeats, one every `interval` seconds, come back.
    pub(super) fn check(&mut self, interval: f64, now: f64) -> Health {
        if !self.sent.is_some_and(|sent| now - sent <= interval + JUDGE_MAX_DELAY) {
            self.missing_since.get_or_insert(now);
            return Health::Deaf;
        }
        match self.missing_since.take() {
            Some(since) if now - since > SHORT_GAP => Health::Recovered,
            _ => Health::Good,
        }
    }

    /// Whether this worker hears well enough to lead: echoes keep arriving, however old they are. Events of others
    /// count instead, up to [`MAX_ROUNDS`] for each of the `size` members, since the echo may be queued behind them. A
    /// leader that does not listen yet needs no echo.
    pub(super) fn can_lead(&self, interval: f64, size: usize, now: f64) -> bool {
        let arrived =
            if self.others < MAX_ROUNDS * size { self.last_other.max(self.arrived) } else { self.arrived };
        !self.is_listening() || now - arrived.max(self.steady_since) <= interval + LEAD_MAX_DELAY
    }

    /// Whether an own heartbeat should have come back by now, and has not.
    pub(super) fn is_overdue(&self, interval: f64, now: f64) -> bool {
        self.since().is_some_and(|since| now - self.sent.unwrap_or(since) > interval + JUDGE_MAX_DELAY)
    }

    pub(super) fn since(&self) -> Option<f64> {
        self.since.map(|since| since.steady)
    }

    pub(super) fn is_listening(&self) -> bool {
        self.since.is_some()
    }

    /// Whether the last check was good.
    pub(super) fn is_healthy(&self) -> bool {
        self.sent.is_some() && self.missing_since.is_none()
    }

    /// Whether nothing that was sent since we listen has come back yet.
    pub(super) fn is_replay(&self) -> bool {
        self.sent.is_none()
    }

    /// Whether events may have waited in our queue for long.
    pub(super) fn is_lagging(&self) -> bool {
        self.is_replay() || self.lag > MAX_LAG
    }

    /// When the last heartbeat that came back was sent. The events that arrive now were sent after it.
    pub(super) fn sent(&self) -> Option<f64> {
        self.sent
    }

    pub(super) fn lag(&self) -> f64 {
        self.lag
    }

    pub(super) fn knows_lag(&self, now: f64) -> bool {
        self.sent.is_some_and(|sent| now - sent <= LAG_VALIDITY)
    }
}
