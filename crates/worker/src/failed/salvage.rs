//! Turns an invalid message into a task message, so that it can be kept and shown like a failed task.

use celeriac_protocol::{Map, Message, TaskHeaders, TaskMessage, Value};
use uuid::Uuid;

use super::task::NAMELESS;

/// The header into which the invalid headers of a message are moved.
const INVALID: &str = "celeriac_invalid";

/// Converts a message, without reading its body. Also returns whether the message had the headers `task` and `id`.
pub(crate) fn salvage(message: Message) -> (TaskMessage, bool) {
    let body = message.encoded_body();
    let Message { mut headers, properties, .. } = message;
    headers.remove("compression");
    let text = |name| headers.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
    let is_named = text("task").is_some() && text("id").is_some();
    let task = text("task").unwrap_or(NAMELESS).to_owned();
    let id = text("id").or(properties.correlation_id.as_deref()).filter(|id| !id.is_empty());
    let id = id.map_or_else(|| Uuid::new_v4().to_string(), str::to_owned);
    let names = Map::from_iter([("task", Value::from(task.as_str())), ("id", id.as_str().into())]);
    // Each header is tested alone, together with a valid name and id.
    let (valid, invalid): (Vec<_>, Vec<_>) = headers.into_iter().partition(|(name, value)| {
        let mut alone = names.clone();
        alone.insert(name.clone(), value.clone());
        TaskHeaders::from_map(alone).is_ok()
    });
    let mut valid = Map::from_iter(valid);
    names.into_iter().for_each(|(name, value)| drop(valid.insert(name, value)));
    if !invalid.is_empty() {
        valid.insert(INVALID, Map::from_iter(invalid));
    }
    let headers = TaskHeaders::from_map(valid).unwrap_or_else(|_| TaskHeaders::new(task, id));
    (TaskMessage { headers, properties, body }, is_named)
}
