//! The members that have given no sign of life since this worker's *roll call*: a message that asks all to answer, sent
//! when the leader falls silent. The [`EchoMonitor`] knows since when this worker listens to heartbeats, and when the
//! last of its own that came back was sent. `Member::freq` is the interval of a member's heartbeats.

use std::collections::HashSet;
use std::sync::Arc;

use super::echo::EchoMonitor;
use crate::membership::member::Member;

/// A member is absent when it has neither answered nor sent a heartbeat for this many of its intervals. Celery's
/// workers do not answer, and their heartbeats may be 2.2 s late. A higher value would report a death after over 10 s.
pub(super) const ROLL_CALL_TIMEOUT: f64 = 2.1;

/// The state of a roll call. There is none while nobody is awaited.
#[derive(Debug, Default)]
pub(super) struct Attendance {
    called: f64,
    awaited: HashSet<Arc<str>>,
}

impl Attendance {
    pub(super) fn new(called: f64, awaited: HashSet<Arc<str>>) -> Self {
        Attendance { called, awaited }
    }

    /// The roll call no longer decides about this member.
    pub(super) fn excuse(&mut self, hostname: &str) {
        self.awaited.remove(hostname);
    }

    /// The roll call decides about nobody.
    pub(super) fn end(&mut self) {
        self.awaited = HashSet::new();
    }

    pub(super) fn is_open(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Since when both answers and heartbeats can arrive.
    pub(super) fn since(&self, echo: &EchoMonitor) -> Option<f64> {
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
