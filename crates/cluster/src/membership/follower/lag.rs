//! Measures how slow the broker is for a follower. The leader's periodic broadcasts, its *beats*, are delayed as much,
//! so the follower extends its waits for them before it replaces the leader.
//!
//! The measure is the round trip of a *probe*, a message that a follower sends to itself when a beat is overdue.

/// The waits grow by this many round trips.
const ROUND_TRIPS: f64 = 2.0;
/// The most seconds by which they grow.
const MAX_EXTENSION: f64 = 40.0;

#[derive(Debug, Default)]
pub(super) struct Lag {
    /// When the oldest probe was sent that has not come back.
    probed: Option<f64>,
    extension: f64,
}

impl Lag {
    /// The seconds by which waits for the leader are longer.
    pub(super) fn extension(&self) -> f64 {
        self.extension
    }

    /// Whether the extension covers a round trip of one second already, or a probe is measuring the delay.
    pub(super) fn expects_delays(&self) -> bool {
        self.is_probing() || self.extension >= ROUND_TRIPS
    }

    pub(super) fn is_probing(&self) -> bool {
        self.probed.is_some()
    }

    pub(super) fn on_probe_sent(&mut self, now: f64) {
        self.probed.get_or_insert(now);
    }

    pub(super) fn on_probe_returned(&mut self, now: f64) {
        let round_trip = self.probed.take().map_or(0.0, |sent| now - sent);
        self.extension = self.extension.max(ROUND_TRIPS * round_trip).min(MAX_EXTENSION);
    }

    /// Each beat halves the extension. A probe that is still under way counts as back, since it takes at least this long.
    pub(super) fn on_beat(&mut self, now: f64) {
        self.extension /= 2.0;
        self.on_probe_returned(now);
    }

    /// Discards the running measurement after this process was paused, since that time says nothing about the broker.
    pub(super) fn on_stall(&mut self) {
        self.probed = None;
    }
}
