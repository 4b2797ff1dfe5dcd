//! The parts of a worker whose state is kept.

use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::LamportClock;

use crate::observe::counters::Counters;
use crate::request::revokes::Revokes;
use crate::request::{HeldRequests, TaskEntries};

/// The parts of a worker whose state is kept.
#[cfg_attr(not(feature = "statedb"), allow(dead_code, reason = "only a state file reads them"))]
pub(crate) struct PersistentState {
    pub(crate) clock: Arc<LamportClock>,
    pub(crate) revokes: Arc<Revokes>,
    /// How long a task stays revoked.
    pub(crate) revoke_expires: Duration,
    pub(crate) tasks: Arc<TaskEntries>,
    pub(crate) requests: Arc<HeldRequests>,
    pub(crate) counters: Arc<Counters>,
}
