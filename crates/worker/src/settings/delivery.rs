//! The switch `celeriac_delivery`.

use celeriac_protocol::Value;

use super::value::SettingValue;

/// How far a worker departs from the way in which Celery delivers tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DeliveryMode {
    /// As `Standard`, but every cure that can change the outcome of a task is off.
    Celery,
    /// The worker holds the messages that Celery's would.
    Standard,
    /// The worker holds as many tasks as it can start soon, and leaves the others to idle workers.
    Adaptive,
}

impl DeliveryMode {
    const ALL: [DeliveryMode; 3] = [DeliveryMode::Celery, DeliveryMode::Standard, DeliveryMode::Adaptive];

    fn name(self) -> &'static str {
        match self {
            DeliveryMode::Celery => "celery",
            DeliveryMode::Standard => "standard",
            DeliveryMode::Adaptive => "adaptive",
        }
    }
}

impl SettingValue for DeliveryMode {
    const VALUES: &'static str = "standard, celery or adaptive";

    fn from_text(text: &str) -> Option<Result<Self, String>> {
        let mode = Self::ALL.into_iter().find(|mode| mode.name().eq_ignore_ascii_case(text.trim()));
        Some(mode.ok_or_else(|| format!("expected {}", Self::VALUES)))
    }

    fn shown(&self) -> Value {
        self.name().into()
    }
}
