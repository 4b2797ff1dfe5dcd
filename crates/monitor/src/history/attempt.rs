//! An attempt: one delivery of a task to a worker. A task stores its attempts as JSON.

use serde::{Deserialize, Serialize};

use super::state::State;

/// One delivery of a task to a worker. Times are seconds since 1970 by that worker's clock.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Attempt {
    pub worker: String,
    /// What that worker is, such as `Celery 5.6.2`. Only its heartbeats state a version.
    #[serde(skip_serializing_if = "is_default")]
    pub software: Option<String>,
    /// The number of retries before it.
    #[serde(skip_serializing_if = "is_default")]
    pub retries: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub received: Option<f64>,
    #[serde(skip_serializing_if = "is_default")]
    pub started: Option<f64>,
    #[serde(skip_serializing_if = "is_default")]
    pub ended: Option<f64>,
    /// A time by which it was over, if no event has reported its end.
    #[serde(skip_serializing_if = "is_default")]
    pub ended_by: Option<f64>,
    pub state: State,
    #[serde(skip_serializing_if = "is_default")]
    pub exception: Option<String>,
    /// Whether its worker has died while it ran.
    #[serde(skip_serializing_if = "is_default")]
    pub is_lost: bool,
    /// Whether it has ended by calling `replace`. It is then pending until the replacement arrives under the same id.
    #[serde(skip_serializing_if = "is_default")]
    pub is_replaced: bool,
    /// Whether it runs such a replacement.
    #[serde(skip_serializing_if = "is_default")]
    pub replaces: bool,
}

impl Attempt {
    /// The time of its first event.
    pub(crate) fn begin(&self) -> f64 {
        self.received.or(self.started).or(self.ended).or(self.ended_by).unwrap_or_default()
    }

    /// Its state, or a more exact word for it.
    pub(crate) fn label(&self) -> &'static str {
        match self.state {
            State::Unknown if self.is_lost => "lost",
            State::Pending if self.is_replaced => "replaced",
            // Besides `replace`, only a handover ends an attempt as pending.
            State::Pending if self.ended.is_some() => "handed over",
            // Its worker has gone before the start, so the message is back in its queue.
            State::Pending if self.received.is_some() && self.started.is_none() => "returned",
            state => state.name(),
        }
    }

    pub(crate) fn note_replaced(&mut self) {
        (self.state, self.is_replaced) = (State::Pending, true);
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(self.state, State::Received | State::Started)
    }
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
