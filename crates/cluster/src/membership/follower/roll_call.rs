//! The roll call: when the leader's *beat*, its periodic broadcast, is overdue, one follower begins to find out who is
//! alive. A *probe* is a small message: sent to oneself it measures the broker's delay, and sent to all it is the call.
//!
//! The watchers, which listen to all heartbeats, may have died with the leader. A successor that began to listen only
//! after its takeover would report them too late, so a follower listens from the moment that the beat is overdue. That
//! changes nothing in the cluster, and the next beat ends it.
//!
//! | step | ends when | next step |
//! |---|---|---|
//! | idle | the beat is overdue: the follower sends a `probe` to itself | testing |
//! | testing | the probe comes back, so that no beat is waiting in this worker's queue | waiting |
//! | waiting | its random delay is over: it sends another probe to itself | testing |
//! | testing | that one takes at most twice as long as the first | due |
//! | due | at once: it listens to all heartbeats, and sends a `probe` to all (`Key::Change`) | calling |
//! | idle, waiting, due | this worker could not lead, or has heard all members | skipped |
//! | idle, testing, waiting | another follower calls first | passed |
//!
//! Each caller costs the broker as much as a watcher. The probes of a large cluster slow the broker down, but the
//! earliest still come back quickly. Without a second probe, their senders would all call together.
//!
//! The others answer a call with the message `ask`. The caller is the first after the watchers to replace the leader:
//! followers look for the leader in *turns* (`search.rs`). `lag` measures the broker's delay, which extends the waits.

use super::Follower;
use super::call_state::Step;
use crate::membership::context::Context;
use crate::membership::members::Members;
use crate::membership::message::{Key, Message};
use crate::node_id::NodeId;

/// A beat is overdue after this many of the leader's intervals.
const OVERDUE: f64 = 1.05;
/// The longest delay before a call on a fast broker, in seconds.
const MAX_DELAY: f64 = 0.4;
/// On a slow broker, the longest delay is this many round trips, so that the first call arrives before others call.
const ROUND_TRIPS: f64 = 5.0;
/// In a large cluster, it is one round trip for so many members: a message to all takes longer.
const MEMBERS_PER_ROUND_TRIP: f64 = 25.0;
/// A follower waits again if the broker has become this many times as slow.
const MAX_SLOWDOWN: f64 = 2.0;
/// The most calls that a follower answers between two beats.
const MAX_ANSWERS: usize = 8;

impl Follower {
    /// Goes on with the roll call. Returns whether this worker calls now: then it has to listen to all
    /// heartbeats.
    pub(in crate::membership) fn call_roll(&mut self, members: &mut Members, cx: &mut Context<'_>) -> bool {
        let (now, node) = (cx.now.steady, cx.local.id());
        if self.roll_call_timeout() > now {
            return false;
        }
        if !members.can_watch(cx) || !members.roster.has(&cx.local.hostname, node) {
            self.roll_call.step = Step::Skipped;
        } else if self.roll_call.step != Step::Due {
            self.roll_call.step = Step::Testing(now);
            self.lag.on_probe_sent(now);
            cx.send(Key::Node(node), Message::Probe { node });
        } else if members.detector.begin_roll_call(&members.roster, cx) {
            self.roll_call.step = Step::Calling;
            self.advance_turn(now);
            cx.send(Key::Change, Message::Probe { node });
            return true;
        } else {
            self.roll_call.step = Step::Skipped;
        }
        false
    }

    /// Handles a probe: our own that came back, or another follower's call.
    pub(in crate::membership) fn on_probe(&mut self, node: NodeId, members: &Members, cx: &mut Context<'_>) {
        let (now, call) = (cx.now.steady, &mut self.roll_call);
        // A watcher replaces the leader before any other caller, so it cannot leave the call to one.
        let is_watching = members.detector.is_listening();
        if node == cx.local.id() {
            if let Step::Testing(sent) = call.step {
                let size = members.roster.len();
                let round_trips = ROUND_TRIPS.max(size as f64 / MEMBERS_PER_ROUND_TRIP);
                let window = MAX_DELAY.max(round_trips * (now - sent));
                // `window` is the longest random delay, and `call.window` that of the previous probe. It is 0 at first,
                // so only a watcher calls after its first probe.
                let is_due = is_watching || window <= MAX_SLOWDOWN * call.window;
                call.step =
                    if is_due { Step::Due } else { Step::Waiting(now + window * late_share(size, cx)) };
                call.window = window;
            }
            self.lag.on_probe_returned(now);
            self.forget_turn(); // the leader's silence is judged again, with the new lag
        } else if call.answers < MAX_ANSWERS && members.roster.hostname(node).is_some() {
            call.answers += 1;
            // If two followers call at once, the one with the lower node id replaces the leader first.
            call.callers_ahead += usize::from(call.is_ours() && node < cx.local.id());
            cx.send(Key::Node(node), Message::Ask { node: cx.local.id() });
            if !is_watching && !call.is_ours() && now - self.last_beat >= self.interval {
                call.step = Step::Passed;
            }
        }
    }

    /// When [`Follower::call_roll`] is due.
    pub(super) fn roll_call_timeout(&self) -> f64 {
        match self.roll_call.step {
            Step::Idle if self.leader.is_some() => {
                self.last_beat + self.interval * OVERDUE + self.lag.extension()
            }
            Step::Waiting(until) => until,
            Step::Due => self.last_beat, // a past time, so at once
            _ => f64::MAX,
        }
    }
}

/// The share of the longest delay that this worker waits: a random number from 0 to 1 whose density grows
/// exponentially. However many of `size` members are alive, few draw a number close to the smallest. Fixed turns would
/// take too long when most are dead.
fn late_share(size: usize, cx: &Context<'_>) -> f64 {
    let size = size.max(2) as f64;
    (1.0 + cx.random(size - 1.0)).log(size)
}
