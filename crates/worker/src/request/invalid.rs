//! Logs messages that this worker cannot run.

use celeriac_protocol::{TaskError, TaskMessage};

use super::info::Origin;
use crate::base::arguments::{log_values, without_values};

/// The most bytes of a body that are logged.
const LOGGED_BODY: usize = 1024;

/// Logs a message that is not a task, or an invalid one. For a Python app the line has the body, as in Celery. For a
/// Rust program (`is_native`), the body goes only to `log_values`, the separate log of argument values.
pub(crate) fn log_invalid(error: &TaskError, origin: &Origin, body: &[u8], is_native: bool) {
    let (queue, text) = (&origin.queue, error.to_string());
    let contents = format!("\nThe contents of the message body was: {}", shown(body));
    let (text, body) = if is_native { (without_values(&text), "") } else { (&*text, &*contents) };
    match error {
        TaskError::Unknown(reason) => {
            tracing::warn!(
                "Received and deleted unknown message from {queue}. Wrong destination?!? {reason}{body}"
            );
        }
        _ => tracing::error!(
            "Received invalid task message from {queue}: {text}\n\
             The message has been ignored and discarded. Please ensure your message conforms to the task \
             message protocol.{body}"
        ),
    }
    if is_native {
        log_values(contents.trim_start());
    }
}

/// Logs a message whose task a Rust program has not registered.
pub(crate) fn log_unregistered(message: &TaskMessage) {
    tracing::error!(
        "Received unregistered task of type '{}'.\n\
         The message has been ignored and discarded. Did you remember to register the task with the app?\n\
         The id of the task was: {}",
        message.headers.task,
        shown(message.headers.id.as_bytes()),
    );
    log_values(format_args!(
        "The contents of the message headers: {}\nThe contents of the message body was: {}",
        shown(format!("{:?}", message.headers).as_bytes()),
        shown(&message.body.data),
    ));
}

fn shown(body: &[u8]) -> String {
    let head = &body[..body.len().min(LOGGED_BODY)];
    let text = String::from_utf8_lossy(head).escape_debug().to_string();
    if head.len() == body.len() { text } else { format!("{text}... ({} bytes)", body.len()) }
}
