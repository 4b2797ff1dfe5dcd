//! Keeps the arguments of Rust tasks out of the log.
//!
//! They get lines of their own at DEBUG. A subscriber may send each level to another place.

use std::fmt::Display;

use super::log_target::ARGUMENTS;

/// Whether a subscriber wants these lines.
pub(crate) fn logs_values() -> bool {
    tracing::enabled!(target: ARGUMENTS, tracing::Level::DEBUG)
}

/// Logs what another line leaves out.
pub(crate) fn log_values(text: impl Display) {
    tracing::debug!(target: ARGUMENTS, "{text}");
}

/// An error up to the place from which the worker's own texts quote a value. The whole text is logged at DEBUG.
pub(crate) fn without_values(text: &str) -> &str {
    let kept = values_start(text).and_then(|end| text.get(..end));
    kept.inspect(|_| log_values(text)).unwrap_or(text)
}

fn values_start(text: &str) -> Option<usize> {
    // `DecodeError::Malformed`
    if text.starts_with("malformed ") {
        return text.find(':');
    }
    // `MaxRetriesExceededError`
    if text.starts_with("Can't retry ") {
        return text.find(" args:");
    }
    // `ArgumentError::invalid`. The reason may come from any `Deserialize`.
    let (_, named) = text.split_once("() argument '")?;
    let (_, reason) = named.split_once("': ")?;
    // Serde names a field of the program's own struct.
    let field = reason.strip_prefix("missing field `").and_then(|rest| rest.split_once('`'));
    if field.is_some_and(|(_, rest)| rest.is_empty()) {
        return None;
    }
    let start = text.len() - reason.len();
    let expected = reason.find(", got ").filter(|_| reason.starts_with("expected "));
    Some(expected.map_or(start - ": ".len(), |length| start + length))
}
