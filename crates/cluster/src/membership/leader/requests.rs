//! Paces the leader's answers to requests for the roster, the list of all members. A thousand may come at once.
//!
//! The first 8 of a second are answered one by one. The others wait for the end of the second; when more than a quarter
//! of all members wait for the roster, it is sent to all. It is the largest of all messages: that is why a roster of N
//! members is followed by a pause of N / 400 seconds. An overloaded leader (`is_behind`) pauses `slowdown` times as
//! long, and answers no request at once.

use std::collections::BTreeSet;

use crate::membership::limits::MAX_MEMBERS;
use crate::membership::message::Key;
use crate::membership::roster::Roster;
use crate::node_id::NodeId;

/// How many requests of a second are answered one by one.
const REQUESTS_PER_SECOND: usize = 8;
/// The number of members that add a second to the pause after a roster.
const MEMBERS_PER_SECOND: f64 = 400.0;
/// The longest pause, in seconds.
const MAX_PAUSE: f64 = 5.0;
/// The roster is sent to all when more than one in this many members waits for it.
const ALL_SHARE: usize = 4;

/// The requests that were not answered yet.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// When the current second began, and the number of its requests.
    second: f64,
    count: usize,
    /// The workers that wait for the roster.
    snapshots: BTreeSet<NodeId>,
    /// When the last of them were answered, and the seconds of the pause after that.
    answered: f64,
    pause: f64,
}

impl Requests {
    /// Handles a request for the roster. Returns whether to answer it now; otherwise the worker has to wait.
    pub(super) fn admit_snapshot(&mut self, node: NodeId, is_behind: bool, now: f64) -> bool {
        if now - self.second >= 1.0 {
            (self.second, self.count) = (now, 0);
        }
        self.count += 1;
        let is_admitted = self.count <= REQUESTS_PER_SECOND && !is_behind;
        if !is_admitted && self.snapshots.len() < MAX_MEMBERS {
            self.snapshots.insert(node);
        }
        is_admitted
    }

    /// The routing keys to which the roster has to be sent now, if any. `Key::Change` reaches all workers.
    pub(super) fn take_due(&mut self, roster: &Roster, slowdown: f64, now: f64) -> Option<Vec<Key>> {
        if self.next_timeout(slowdown) > now {
            return None;
        }
        let waiting = std::mem::take(&mut self.snapshots);
        (self.answered, self.pause) = (now, MAX_PAUSE.min(roster.len() as f64 / MEMBERS_PER_SECOND));
        let is_for_all = waiting.len() * ALL_SHARE > roster.len();
        Some(if is_for_all { vec![Key::Change] } else { waiting.into_iter().map(Key::Node).collect() })
    }

    /// When [`Requests::take_due`] has something.
    pub(super) fn next_timeout(&self, slowdown: f64) -> f64 {
        let pause_end = self.answered + slowdown * self.pause;
        if self.snapshots.is_empty() { f64::MAX } else { pause_end.max(self.second + 1.0) }
    }
}
