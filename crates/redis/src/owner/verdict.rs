//! Decides which *owners* (connections that hold leases) are dead. With each heartbeat, an owner takes a *look*: Redis
//! returns the *late* owners, whose last heartbeats are old. This file judges them, without any I/O to Redis.
//!
//! Silence proves something only while Redis answers. So a late owner is dead only if both hold:
//!
//! - It has been silent for its *allowed* time, which a worker states in its name, and for at least [`DEAD`].
//! - The judging owner has watched without being late itself for a quarter of that time, or [`COMEBACK`] if less.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::owner_name::allowed_silence_at;
use crate::pulse::IDLE_INTERVAL;

/// The least silence of a dead owner. With a heartbeat every 1.5 s, it is found within 9 s.
const DEAD: Duration = Duration::from_millis(7500);
/// After a long outage of Redis, every worker has been silent for too long. Each gets this time to come back.
const COMEBACK: Duration = Duration::from_secs(15);
/// If a look ends later than this after the previous one began, Redis or this machine may have paused. Such a look
/// declares nobody dead.
const MAX_GAP: Duration = Duration::from_millis(3500);

/// An owner, the time of its last heartbeat as Redis has it, and the milliseconds since then.
pub(super) type Silence = (String, String, u64);

/// The looks that an owner has taken since it was last late itself.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Watch {
    /// When the first and the last look began.
    looks: Option<(Instant, Instant)>,
}

#[derive(Debug, Default)]
pub(super) struct Verdict {
    /// The dead owners, each with the time of its last heartbeat.
    pub dead: HashMap<String, String>,
    /// Whether an owner is dead, or may be within `IDLE_INTERVAL`. The judging owner then looks more often.
    pub is_urgent: bool,
}

impl Watch {
    pub(super) fn has_begun(&self) -> bool {
        self.looks.is_some()
    }

    /// Judges the late owners of a look that began at `asked`. `place` identifies this machine or pod: a process that
    /// is known to have ended here has no allowed time.
    pub(super) fn judge(
        &mut self,
        late: Vec<Silence>,
        place: Option<&str>,
        asked: Instant,
        now: Instant,
    ) -> Verdict {
        let watched = self.looks.filter(|(_, last)| now - *last <= MAX_GAP).map(|(first, _)| asked - first);
        self.looks = Some((self.looks.map_or(asked, |(first, _)| first), asked));
        let mut verdict = Verdict::default();
        for (owner, last_seen, millis) in late {
            let (allowed, silence) = (allowed_silence_at(place, &owner), Duration::from_millis(millis));
            verdict.is_urgent |= silence + IDLE_INTERVAL >= allowed.max(DEAD);
            let is_watched = watched.is_some_and(|watched| watched >= COMEBACK.min(allowed / 4));
            if is_watched && silence >= allowed.max(DEAD) {
                verdict.dead.insert(owner, last_seen);
            }
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds from the first look, at a silence of so many seconds, until the owner counts as dead.
    fn seconds_to_death(owner: &str, silence: u64, pause: usize) -> Option<u64> {
        let (mut watch, start) = (Watch::default(), Instant::now());
        (0..100).step_by(pause).find(|seconds| {
            let late = vec![(owner.to_owned(), "1".to_owned(), 1000 * (silence + seconds))];
            let now = start + Duration::from_secs(*seconds);
            !watch.judge(late, None, now, now).dead.is_empty()
        })
    }

    #[test]
    fn a_worker_elsewhere_keeps_its_messages_for_its_whole_time_and_after_an_outage() {
        assert_eq!(seconds_to_death("celeriac-place-process-0-60", 6, 1), Some(54));
        assert_eq!(seconds_to_death("celeriac-place-process-0-60", 3600, 1), Some(15));
        assert_eq!(seconds_to_death("celeriac-client", 7, 1), Some(1));
        assert_eq!(seconds_to_death("celeriac-client", 3600, 1), Some(1));
    }

    #[test]
    fn an_owner_that_lags_judges_nobody() {
        assert_eq!(seconds_to_death("celeriac-client", 3600, 4), None);
    }
}
