//! Keeps the arguments of Rust tasks out of the log.
//!
//! They get lines of their own at DEBUG. A subscriber may send each level to another place.

use std::fmt::Display;

use super::log_target::ARGUMENTS;

/// Whether a subscriber wants the lines with arguments.
pub(crate) fn logs_values() -> bool {
    tracing::enabled!(target: ARGUMENTS, tracing::Level::DEBUG)
}

/// Logs a text with argument values, which the ordinary log line leaves out.
pub(crate) fn log_values(text: impl Display) {
    tracing::debug!(target: ARGUMENTS, "{text}");
}

/// Cuts an error text off where it starts to quote argument values. The whole text is logged at DEBUG.
pub(crate) fn without_values(text: &str) -> &str {
    let kept = values_start(text).and_then(|end| text.get(..end));
    kept.inspect(|_| log_values(text)).unwrap_or(text)
}

/// Where the values start in one of the three error texts of the worker that quote them. `None` if a text has none.
fn values_start(text: &str) -> Option<usize> {
    // `DecodeError::Malformed`: the parser's message follows the colon.
    if text.starts_with("malformed ") {
        return text.find(':');
    }
    // `MaxRetriesExceededError`
    if text.starts_with("Can't retry ") {
        return text.find(" args:");
    }
    // `ArgumentError::invalid`: "task() argument 'x': REASON". Any `Deserialize` may quote a value in the reason.
    let (_, named) = text.split_once("() argument '")?;
    let (_, reason) = named.split_once("': ")?;
    // "missing field `x`" names only a field of the program's own struct, so it stays whole.
    let field = reason.strip_prefix("missing field `").and_then(|rest| rest.split_once('`'));
    if field.is_some_and(|(_, rest)| rest.is_empty()) {
        return None;
    }
    // Of "expected TYPE, got VALUE", the first half stays. Any other reason is cut off entirely.
    let start = text.len() - reason.len();
    let expected = reason.find(", got ").filter(|_| reason.starts_with("expected "));
    Some(expected.map_or(start - ": ".len(), |length| start + length))
}
