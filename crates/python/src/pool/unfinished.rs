//! Why a request was not finished by its child.

use celeriac_protocol::Value;
use celeriac_worker::{Revocation, TaskState};

use crate::host::{Answer, AnswerState, Lost};

/// The reasons for which the main process has to store what became of a task.
pub(crate) enum Unfinished {
    /// The child died: the text of Celery's `WorkerLostError`.
    Lost(String),
    /// It has exceeded this hard time limit, which is an int or a float as in the app.
    TimedOut(Value),
    /// The tracer failed: exception and traceback.
    Internal(String, String),
    /// The task ended its process: exception and traceback.
    Exited(String, String),
    /// The task was rejected for good, and this version of Celery stores that: reason and traceback.
    Refused(String, String),
    /// Revoked with `terminate`, by this signal.
    Terminated(i32),
    /// Revoked or expired before it ran.
    Revoked(Revocation),
    /// Dropped because another task holds its unique key: the reason that is stored.
    Duplicate(String),
    /// The keys of its limits cannot be made from its arguments: the exception.
    Unfit(String),
    /// Its message exceeds a limit of size or depth: the exception.
    PastLimit(String),
    /// Its body is refused or cannot be decoded: the reason.
    Unreadable(String),
    /// Cancelled while it ran. It comes again.
    Cancelled,
}

impl Unfinished {
    /// The reason in an answer; `None` if the child has stored everything itself.
    pub(crate) fn of(answer: &Answer) -> Option<Self> {
        let reason = match answer.state {
            AnswerState::Internal => Unfinished::Internal,
            AnswerState::Exit => Unfinished::Exited,
            AnswerState::Refused => Unfinished::Refused,
            // The child has found it revoked at a checkpoint, or in the result store (`python/celeriac/guards/repeats.py`).
            AnswerState::Ignore if answer.text == "revoked" => {
                return Some(Unfinished::Revoked(Revocation::Id));
            }
            _ => return None,
        };
        Some(reason(answer.text.clone(), answer.traceback.clone()))
    }

    /// The counter for this reason. The other reasons are counted where they are decided.
    pub(super) fn counted_as(&self) -> Option<TaskState> {
        match self {
            Self::Lost(_) | Self::TimedOut(_) | Self::Internal(..) | Self::Exited(..) => {
                Some(TaskState::Failed)
            }
            Self::Refused(..) => Some(TaskState::Rejected),
            _ => None,
        }
    }

    /// Whether the message itself is at fault, so that it is rejected.
    pub(super) fn is_invalid(&self) -> bool {
        matches!(self, Self::PastLimit(_) | Self::Unreadable(_))
    }

    /// The message to the main process.
    pub(crate) fn as_lost(&self) -> Lost<'_> {
        match self {
            Unfinished::Lost(text) => Lost::Lost(text),
            Unfinished::TimedOut(limit) => Lost::Timeout(limit),
            Unfinished::Internal(exception, traceback) => Lost::Internal { exception, traceback },
            Unfinished::Exited(exception, traceback) => Lost::Exit { exception, traceback },
            Unfinished::Refused(reason, traceback) => Lost::Reject { reason, traceback },
            Unfinished::Terminated(signal) => Lost::Revoked {
                reason: "terminated",
                terminated: true,
                signum: Some(*signal),
                expired: false,
            },
            Unfinished::Revoked(revocation) => {
                let (reason, expired) = (revocation.state(), revocation.is_expired());
                Lost::Revoked { reason, terminated: false, signum: None, expired }
            }
            Unfinished::Duplicate(reason) => {
                Lost::Revoked { reason, terminated: false, signum: None, expired: false }
            }
            Unfinished::Unfit(exception) | Unfinished::PastLimit(exception) => {
                Lost::Internal { exception, traceback: "" }
            }
            Unfinished::Unreadable(reason) => Lost::Unreadable(reason),
            Unfinished::Cancelled => Lost::Retry,
        }
    }
}
