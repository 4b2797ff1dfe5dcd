//! How much the app and monitors have heard of a task. A message that a worker leaves to others says that in a header.

use celeriac_protocol::TaskHeaders;

#[derive(Debug, Clone, Copy, Default, PartialEq, PartialOrd)]
pub(crate) enum Announced {
    #[default]
    Nothing,
    /// All but the event.
    Logged,
    All,
}

impl Announced {
    /// The header has the number of retries, because a retry by Celery's worker inherits all headers.
    pub(crate) fn header(self) -> Option<&'static str> {
        [None, Some("celeriac_logged"), Some("celeriac_received")][self as usize]
    }

    pub(crate) fn take_from(headers: &mut TaskHeaders) -> Self {
        [Announced::Logged, Announced::All].into_iter().fold(Announced::Nothing, |known, level| {
            let retries = level.header().and_then(|name| headers.other.remove(name)?.as_i64());
            if retries == Some(headers.retries.into()) { level } else { known }
        })
    }
}
