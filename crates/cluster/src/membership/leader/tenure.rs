//! The stages of a new leader, and when a leader has to give up.
//!
//! 1. It broadcasts its first *beat*, the message that it leads, and waits for the *echo*: that beat in its own queue.
//! 2. It *settles*: it waits half a second for another leader to object; on an idle broker a few round trips.
//! 3. It is established, and listens to the members.
//!
//! It gives up when it has not *heard itself* for 15 s, that is, its first beat or its heartbeats do not come back
//! although other messages arrive. If nothing arrives at all, the broker has stalled, for any other leader too.
//!
//! On a slow broker a hundred workers may begin to lead at the same moment. That is why none of them opens a
//! queue before its first beat came back, by which time the others have received it, too.

/// Seconds without an objection until a new leader listens to the members. If its beat took longer to come
/// back, an objection may take as long.
const SETTLE: f64 = 0.5;
/// On an idle broker, the wait is this many times as long as the first beat took to come back.
const ROUND_TRIPS: f64 = 5.0;
/// Seconds for which a leader may not hear itself. It then gives up the leader's queue, so that another can lead.
const DEAF_TIMEOUT: f64 = 15.0;

#[derive(Debug)]
pub(crate) struct Tenure {
    stage: Stage,
    /// When the first beat was sent.
    since: f64,
    /// The broker is idle, which shortens the wait for objections.
    pub(crate) settles_early: bool,
    /// When the first message arrived since it last heard itself well enough.
    deaf_since: Option<f64>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Stage {
    AwaitingEcho,
    /// With the end of the wait for objections.
    Settling(f64),
    Established,
}

impl Tenure {
    /// Begins. A watcher is established at once, because it listens to the members already.
    pub(super) fn new(is_watching: bool, now: f64) -> Self {
        let stage = if is_watching { Stage::Established } else { Stage::AwaitingEcho };
        Tenure { stage, since: now, settles_early: false, deaf_since: None }
    }

    pub(crate) fn is_established(&self) -> bool {
        self.stage == Stage::Established
    }

    /// A beat of this worker came back. Returns when it settles, if this is the first one.
    pub(super) fn on_echo(&mut self, now: f64) -> Option<f64> {
        if self.stage != Stage::AwaitingEcho {
            return None;
        }
        let round_trip = now - self.since;
        let wait = if self.settles_early { SETTLE.min(ROUND_TRIPS * round_trip) } else { SETTLE };
        let end = now + wait.max(round_trip);
        self.stage = Stage::Settling(end);
        Some(end)
    }

    /// Returns whether the leader becomes established now: then it has to listen to the heartbeats of all.
    pub(crate) fn settle(&mut self, now: f64) -> bool {
        let settles = matches!(self.stage, Stage::Settling(end) if end <= now);
        if settles {
            self.stage = Stage::Established;
        }
        settles
    }

    /// Starts the time towards [`DEAF_TIMEOUT`], since a message has arrived. `must_end` resets it while all is well.
    pub(crate) fn on_message(&mut self, now: f64) {
        self.deaf_since.get_or_insert(now);
    }

    /// Returns whether the leader has to give up.
    pub(crate) fn must_end(&mut self, hears_itself: bool, now: f64) -> bool {
        if hears_itself && self.stage != Stage::AwaitingEcho {
            self.deaf_since = None;
        }
        self.deaf_since.is_some_and(|since| now - since > DEAF_TIMEOUT)
    }

    /// Restarts the measurement of the round trip after this process was paused, which says nothing about the broker.
    pub(crate) fn on_stall(&mut self, now: f64) {
        self.since = now;
        self.settles_early = false;
    }

    /// Restarts the time towards [`DEAF_TIMEOUT`] after a stall.
    pub(super) fn resume(&mut self) {
        self.deaf_since = None;
    }

    pub(super) fn next_timeout(&self) -> f64 {
        if let Stage::Settling(end) = self.stage { end } else { f64::MAX }
    }
}
