//! How much the app and monitors have heard of a task. A message that a worker leaves to others says that in a header.

use celeriac_protocol::TaskHeaders;

#[derive(Debug, Clone, Copy, Default, PartialEq, PartialOrd)]
pub(crate) enum Announced {
    #[default]
    Nothing,
    /// The log line and the signal `task_received`.
    Logged,
    /// Also the event `task-received`.
    All,
}

impl Announced {
    /// The header has the number of retries, because a retry by Celery's worker inherits all headers.
    pub(crate) fn header(self) -> Option<&'static str> {
        match self {
            Announced::Nothing => None,
            Announced::Logged => Some("celeriac_logged"),
            Announced::All => Some("celeriac_received"),
        }
    }

    /// Removes these headers, and returns the highest level that was written for this retry.
    pub(crate) fn take_from(headers: &mut TaskHeaders) -> Self {
        [Announced::Logged, Announced::All].into_iter().fold(Announced::Nothing, |known, level| {
            let retries = level.header().and_then(|name| headers.other.remove(name)?.as_i64());
            if retries == Some(headers.retries.into()) { level } else { known }
        })
    }
}
