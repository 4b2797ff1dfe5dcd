//! The members that have given no sign of life since this worker's roll call.

use std::collections::HashSet;
use std::sync::Arc;

use celeriac_protocol::Event;

use super::echo::EchoMonitor;
use super::{CHECK_INTERVAL, FailureDetector};
use crate::heart::INTERVAL;
use crate::membership::config::Time;
use crate::membership::context::Context;
use crate::membership::member::Member;
use crate::membership::roster::Roster;
use crate::node_id::NodeId;

/// A member is absent when it has neither answered nor sent a heartbeat for this many of its intervals. This
/// is Celery's limit (`HEARTBEAT_EXPIRE_WINDOW` in `celery/events/state.py`). A member that answers calls does
/// so at once, and may thus stall for longer than [`SUSPICION_TIMEOUT`](super::SUSPICION_TIMEOUT) allows.
const ROLL_CALL_TIMEOUT: f64 = 2.0;
/// Seconds between two checks while a roll call is about to be decided, which has little time to spare.
const ROLL_CALL_CHECK_INTERVAL: f64 = 0.05;
/// Seconds after subscribing in which a stream replays old events, unless it is slow.
const REPLAY_TIME: f64 = 0.25;

/// The state of a roll call. There is none while nobody is awaited.
#[derive(Debug, Default)]
pub(super) struct Attendance {
    called: f64,
    awaited: HashSet<Arc<str>>,
}

impl Attendance {
    /// The roll call no longer decides about this member.
    pub(super) fn excuse(&mut self, hostname: &str) {
        self.awaited.remove(hostname);
    }

    /// The roll call decides about nobody.
    pub(super) fn end(&mut self) {
        self.awaited = HashSet::new();
    }

    fn is_open(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Since when both answers and heartbeats can arrive.
    fn since(&self, echo: &EchoMonitor) -> Option<f64> {
        echo.since().filter(|_| self.is_open()).map(|since| since.max(self.called))
    }

    /// Whether a member has missed the roll call. One of our own heartbeats must have come back that was sent
    /// after the member's was due: otherwise the broker may be holding both.
    pub(super) fn is_absent(&self, member: &Member, echo: &EchoMonitor, now: f64) -> bool {
        self.since(echo).is_some_and(|since| {
            now - since > ROLL_CALL_TIMEOUT * member.freq
                && echo.sent().is_some_and(|sent| sent >= since + member.freq)
                && self.awaited.contains(&member.hostname)
        })
    }
}

impl FailureDetector {
    /// Awaits a sign of life from each member that this worker has not heard. Returns whether there is one.
    pub(in crate::membership) fn begin_roll_call(&mut self, roster: &Roster, cx: &Context<'_>) -> bool {
        let others = roster.iter().map(|member| &member.hostname).filter(|name| **name != cx.local.hostname);
        let unheard = others.filter(|hostname| !self.has_heard(hostname));
        self.attendance = Attendance { called: cx.now.steady, awaited: unheard.cloned().collect() };
        self.attendance.is_open()
    }

    /// A node has sent a request, which is the answer to a roll call.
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

    /// Whether an event may have been sent since we listen. Its timestamp alone would not do: clocks differ.
    pub(super) fn may_be_recent(&self, event: &Event, now: Time) -> bool {
        !self.is_replay()
            || now.wall - event.timestamp < INTERVAL
            || self.echo.since().is_some_and(|since| now.steady - since > REPLAY_TIME)
    }
}
