//! The failure detector's part of a *roll call*: when the leader is silent, one follower asks all members for a sign of
//! life. `follower/roll_call.rs` decides who calls, and `attendance.rs` who is absent.

use celeriac_protocol::Event;

use super::attendance::{Attendance, ROLL_CALL_TIMEOUT};
use super::{CHECK_INTERVAL, FailureDetector};
use crate::heart::INTERVAL;
use crate::membership::config::Time;
use crate::membership::context::Context;
use crate::membership::roster::Roster;
use crate::node_id::NodeId;

/// Seconds between two checks while a roll call is about to be decided, which has little time to spare.
const ROLL_CALL_CHECK_INTERVAL: f64 = 0.05;
/// Seconds after subscribing in which a RabbitMQ stream delivers its old events, unless it is slow.
const REPLAY_TIME: f64 = 0.25;

impl FailureDetector {
    /// Awaits a sign of life from each member that this worker has not heard. Returns whether any is awaited.
    pub(in crate::membership) fn begin_roll_call(&mut self, roster: &Roster, cx: &Context<'_>) -> bool {
        let others = roster.iter().map(|member| &member.hostname).filter(|name| **name != cx.local.hostname);
        let unheard = others.filter(|hostname| !self.has_heard(hostname));
        self.attendance = Attendance::new(cx.now.steady, unheard.cloned().collect());
        self.attendance.is_open()
    }

    /// Counts a worker as present. Workers answer a roll call with a request for the `roster`, the list of members.
    pub(in crate::membership) fn on_answer(&mut self, node: NodeId, roster: &Roster) {
        if self.attendance.is_open()
            && let Some(hostname) = roster.hostname(node)
        {
            self.attendance.excuse(&hostname);
        }
    }

    /// Another worker leads, and decides who is lost.
    pub(in crate::membership) fn end_roll_call(&mut self) {
        self.attendance.end();
    }

    /// Seconds until a leader has to ask for [`FailureDetector::lost_members`] again.
    pub(in crate::membership) fn check_interval(&self, now: f64) -> f64 {
        let end = self.attendance.since(&self.echo).map(|since| since + ROLL_CALL_TIMEOUT * INTERVAL);
        let is_near = end.is_some_and(|end| (end - now).abs() <= CHECK_INTERVAL);
        if is_near { ROLL_CALL_CHECK_INTERVAL } else { CHECK_INTERVAL }
    }

    /// Whether an event may have been sent since we listen to heartbeats, and so counts as a sign of life. It may if
    /// our own heartbeat has come back, its timestamp is fresh, or the old events must be over. Clocks differ, so the
    /// timestamp alone would not do.
    pub(super) fn may_be_recent(&self, event: &Event, now: Time) -> bool {
        !self.is_replay()
            || now.wall - event.timestamp < INTERVAL
            || self.echo.since().is_some_and(|since| now.steady - since > REPLAY_TIME)
    }
}
