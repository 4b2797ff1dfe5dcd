//! Converts errors of Redis to those that all transports use.

use celeriac_broker::Error;
use celeriac_redis_client::{code, is_lost, is_misplaced, is_refused};
use redis::{ErrorKind, RedisError};

/// An error of an open connection.
pub(crate) fn error(broker: &str, error: &RedisError) -> Error {
    // *Refused* is a wrong password, permission or certificate. *Misplaced* is a server that cannot serve these keys.
    let reason = error.to_string();
    if is_refused(error) {
        return refusal(broker, error);
    }
    match code(error) {
        Some(_) if is_refused_before_any_change(error) => Error::NotAccepted(reason),
        Some("WRONGTYPE") => {
            Error::Precondition(format!("a key already exists with a different type: {reason}"))
        }
        _ if is_misplaced(error) || is_lost(error) => Error::Lost(reason),
        _ => Error::NotAccepted(reason),
    }
}

/// An error of a script that may have run partially: the connection counts as lost, unless Redis refused the script
/// before its first change.
pub(crate) fn error_of_partial_script(broker: &str, failed: &RedisError) -> Error {
    match error(broker, failed) {
        Error::NotAccepted(reason) if !is_refused_before_any_change(failed) => Error::Lost(reason),
        error => error,
    }
}

/// An error of a connection that could not be opened. kombu retries them all (`kombu/connection.py`,
/// `recoverable_connection_errors`).
pub(crate) fn connect_error(broker: &str, error: &RedisError) -> Error {
    let (broker, mut reason) = (broker.to_owned(), error.to_string());
    // The server sends its reason before it closes the socket, but the redis crate does not read it.
    let is_closed_at_once = (error.is_connection_dropped() && !error.is_connection_refusal())
        || (error.is_io_error() && reason.contains("broken pipe"));
    if is_closed_at_once {
        reason.push_str(
            " (the server closed the connection at once: it may have reached `maxclients`, or require a \
             trusted client certificate)",
        );
    }
    if matches!(code(error), Some("NOAUTH" | "WRONGPASS")) || error.kind() == ErrorKind::AuthenticationFailed
    {
        reason.push_str(
            " (the login comes from the URL or from a credential_provider, and from no other code)",
        );
    }
    // `SELECT` of a database that the server does not have counts as a failed login too.
    if is_refused(error) || reason.contains("DB index is out of range") {
        return Error::login_failed(&broker, &reason);
    }
    Error::Connect { broker, reason }
}

/// Separates a missing permission, which is fatal, from a login that has become invalid, after which the worker
/// reconnects. Celery's worker does the same (`kombu/transport/redis.py`, `get_redis_error_classes`).
fn refusal(broker: &str, error: &RedisError) -> Error {
    match is_denied(error) {
        true => Error::AccessRefused { broker: broker.to_owned(), reason: error.to_string() },
        false => Error::login_failed(broker, &error.to_string()),
    }
}

/// The error for something that the user may not use.
pub(crate) fn denial(broker: &str, subject: &str, error: &RedisError) -> Error {
    let reason = format!("the user may not use {subject} ({error})");
    Error::AccessRefused { broker: broker.to_owned(), reason }
}

/// Whether the user lacks a permission. A denial within a script has no error code, so its text is checked.
pub(crate) fn is_denied(error: &RedisError) -> bool {
    let in_script = ["The user executing the script", "ACL failure in script"];
    code(error) == Some("NOPERM")
        || error.detail().is_some_and(|text| in_script.iter().any(|words| text.contains(words)))
}

/// Whether the same request may succeed later on this connection.
pub(crate) fn is_temporary(error: &Error) -> bool {
    matches!(error, Error::NotAccepted(_))
}

/// Redis answers these before a script changes anything.
fn is_refused_before_any_change(error: &RedisError) -> bool {
    matches!(code(error), Some("OOM" | "MISCONF" | "NOREPLICAS" | "BUSY"))
}
