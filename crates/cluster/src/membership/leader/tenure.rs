//! How far a leader has come, and when it has to give up.
//!
//! 1. It sends its first beat, and waits until that comes back.
//! 2. It waits half a second for an objection; on an idle broker a few round trips.
//! 3. It is established, and listens to the members.
//!
//! It gives up when it has not heard itself for 15 s although other messages arrive. If none does, the broker stands still
//! for a successor too.
//!
//! On a slow broker a hundred workers may begin to lead at the same moment. That is why none of them opens a
//! queue before its first beat came back, by which time the others have received it, too.

/// Seconds without an objection until a new leader listens to the members. If its beat took longer to come
/// back, an objection may take as long.
const SETTLE: f64 = 0.5;
/// On an idle broker, the wait is this many times as long as the first beat took to come back.
const ROUND_TRIPS: f64 = 5.0;
/// Seconds for which a leader may not hear itself. Nobody else can lead before it lets go of the key `lead`.
const DEAF_TIMEOUT: f64 = 15.0;

/// The progress of a leader.
#[derive(Debug)]
pub(super) struct Tenure {
    since: f64,
    /// When it listens to the members; known once its first beat came back.
    settles: Option<f64>,
    is_established: bool,
    settles_early: bool,
    /// When the first message arrived since it last heard itself well enough.
    deaf_since: Option<f64>,
}

impl Tenure {
    /// Begins. A watcher is established at once, because it listens to the members already.
    pub(super) fn new(is_watching: bool, now: f64) -> Self {
        Tenure {
            since: now,
            settles: None,
            is_established: is_watching,
            settles_early: false,
            deaf_since: None,
        }
    }

    pub(super) fn settle_early(&mut self) {
        self.settles_early = true;
    }

    pub(super) fn is_established(&self) -> bool {
        self.is_established
    }

    /// A beat of this worker came back. Returns when it settles, if this is the first one.
    pub(super) fn on_echo(&mut self, now: f64) -> Option<f64> {
        if self.settles.is_some() || self.is_established {
            return None;
        }
        let round_trip = now - self.since;
        let wait = if self.settles_early { SETTLE.min(ROUND_TRIPS * round_trip) } else { SETTLE };
        self.settles = Some(now + wait.max(round_trip));
        self.settles
    }

    /// Returns whether the leader becomes established now.
    pub(super) fn settle(&mut self, now: f64) -> bool {
        let settles = !self.is_established && self.settles.is_some_and(|settles| settles <= now);
        self.is_established |= settles;
        settles
    }

    /// A message of the cluster has arrived.
    pub(super) fn on_message(&mut self, now: f64) {
        self.deaf_since.get_or_insert(now);
    }

    /// Returns whether the leader has to give up.
    pub(super) fn must_end(&mut self, hears_itself: bool, now: f64) -> bool {
        if hears_itself && (self.is_established || self.settles.is_some()) {
            self.deaf_since = None;
        }
        self.deaf_since.is_some_and(|since| now - since > DEAF_TIMEOUT)
    }

    /// The time that this worker has stood still says nothing about the broker's speed.
    pub(super) fn on_stall(&mut self, now: f64) {
        self.since = now;
        self.settles_early = false;
    }

    /// Goes on after a stall.
    pub(super) fn resume(&mut self) {
        self.deaf_since = None;
    }

    pub(super) fn next_timeout(&self) -> f64 {
        self.settles.filter(|_| !self.is_established).unwrap_or(f64::MAX)
    }
}
