use celeriac_protocol::State;

/// What has become of a task. Unlike Celery's [`State`], it tells an unknown id from a task that has yet to end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum TaskStatus {
    /// The store has no trace of it. It was never sent, or its result has expired, is forgotten or is ignored.
    Unknown,
    /// It waits for a worker, for a limit, or for the step before it.
    Waiting,
    /// It waits for its time: a countdown, or the delay of a retry.
    Scheduled,
    /// A worker runs it.
    Running,
    /// It has returned a value.
    Succeeded,
    /// It has failed, and has no retry left.
    Failed,
    /// It is revoked.
    Revoked,
    /// Its worker has died after acknowledging it, so it does not run again.
    Lost,
}

impl TaskStatus {
    /// Its name in lower case, as in the column `status` of the view `task` in PostgreSQL.
    pub fn name(self) -> &'static str {
        match self {
            TaskStatus::Unknown => "unknown",
            TaskStatus::Waiting => "waiting",
            TaskStatus::Scheduled => "scheduled",
            TaskStatus::Running => "running",
            TaskStatus::Succeeded => "succeeded",
            TaskStatus::Failed => "failed",
            TaskStatus::Revoked => "revoked",
            TaskStatus::Lost => "lost",
        }
    }

    #[cfg(feature = "postgres")]
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        use TaskStatus::{Failed, Lost, Revoked, Running, Scheduled, Succeeded, Unknown, Waiting};
        let all = [Unknown, Waiting, Scheduled, Running, Succeeded, Failed, Revoked, Lost];
        all.into_iter().find(|status| status.name() == name)
    }
}

impl std::fmt::Display for TaskStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.name())
    }
}

/// What a stored state alone tells. A state of the app's own, such as `PROGRESS`, counts as running.
impl From<&State> for TaskStatus {
    fn from(state: &State) -> Self {
        match state {
            State::Pending => TaskStatus::Unknown,
            State::Received => TaskStatus::Waiting,
            State::Retry => TaskStatus::Scheduled,
            State::Success => TaskStatus::Succeeded,
            State::Failure => TaskStatus::Failed,
            State::Revoked => TaskStatus::Revoked,
            _ => TaskStatus::Running,
        }
    }
}
