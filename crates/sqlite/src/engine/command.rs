use std::sync::Arc;

use super::job::Job;
use crate::session_state::Session;

/// A command for the database thread.
pub(super) enum Command {
    Job(Box<dyn Job>),
    Open { id: u64, session: Box<Session> },
    Exempt { id: u64, changes: Vec<(Arc<str>, isize)> },
    PassCountdowns { id: u64 },
    StandBack { id: u64, is_on: bool },
    Stop,
}
