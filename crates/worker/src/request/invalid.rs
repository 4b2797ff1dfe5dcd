//! Logs messages that this worker cannot run.

use celeriac_protocol::{TaskError, TaskMessage};

use super::info::Origin;

/// The most bytes of a body that are logged.
const LOGGED_BODY: usize = 1024;

/// Logs a message that is not a task, or an invalid one.
pub(crate) fn log_invalid(error: &TaskError, origin: &Origin, body: &[u8]) {
    let body = shown(body);
    let queue = &origin.queue;
    match error {
        TaskError::Unknown(reason) => tracing::warn!(
            "Received and deleted unknown message from {queue}. Wrong destination?!? {reason}\n\
             The contents of the message body was: {body}"
        ),
        error => tracing::error!(
            "Received invalid task message from {queue}: {error}\n\
             The message has been ignored and discarded. Please ensure your message conforms to the task \
             message protocol.\nThe contents of the message body was: {body}"
        ),
    }
}

/// Logs a message whose task is not registered.
pub(crate) fn log_unregistered(message: &TaskMessage) {
    tracing::error!(
        "Received unregistered task of type '{}'.\n\
         The message has been ignored and discarded. Did you remember to register the task with the app?\n\
         With celeriac_wait_for_unknown, such a task first waits for a worker that has it.\n\
         The contents of the message headers: {}\nThe contents of the message body was: {}",
        message.headers.task,
        shown(format!("{:?}", message.headers).as_bytes()),
        shown(&message.body.data),
    );
}

fn shown(body: &[u8]) -> String {
    let head = &body[..body.len().min(LOGGED_BODY)];
    let text = String::from_utf8_lossy(head).escape_debug().to_string();
    if head.len() == body.len() { text } else { format!("{text}... ({} bytes)", body.len()) }
}
