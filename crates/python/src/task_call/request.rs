//! The request of a task as Celery's tracer and Celery's own request class take it (`celery/worker/request.py`,
//! `_request_dict`).

use celeriac_protocol::{EncodedBody, Map, Properties, Value};
use celeriac_worker::Origin;

use crate::host::marshal::{MarshalError, Writer};

/// Marks a request with *packed* values: those that marshal has no type for, which `Writer::carried` writes as JSON.
/// Python searches only marked requests for them (`python/celeriac/request.py`).
const PACKED: &str = "celeriac_packed";
/// Most requests have fewer bytes.
const USUAL_SIZE: usize = 1024;

pub(super) fn marshal(
    headers: &Map,
    properties: &Properties,
    body: &EncodedBody,
    origin: &Origin,
    hostname: &str,
) -> Result<Vec<u8>, MarshalError> {
    let mut writer = Writer::with_capacity(USUAL_SIZE);
    writer.dict();
    // One header holds the properties that `Properties` cannot, such as unknown options of `apply_async`.
    let mut extra = None;
    for (key, value) in headers.iter() {
        if key == Properties::EXTRA_HEADER {
            extra = value.as_map();
        } else {
            writer.str(key).carried(value);
        }
    }
    write_properties(writer.str("properties").dict(), properties, body);
    // `extra` also has the exact values of properties that did not fit their fields. In the dict, these later values
    // win.
    for (name, value) in extra.into_iter().flat_map(Map::iter) {
        writer.str(name).carried(value);
    }
    writer.end();
    let exact = |name| extra.and_then(|extra| extra.get(name));
    for (name, text) in [("reply_to", &properties.reply_to), ("correlation_id", &properties.correlation_id)] {
        match (exact(name), text) {
            (None, Some(text)) => writer.str(name).str(text),
            (value, _) => writer.str(name).carried(value.unwrap_or(&Value::Null)),
        };
    }
    writer.str("hostname").str(hostname);
    writer.str("delivery_info").dict();
    writer.str("exchange").str(&origin.exchange).str("routing_key").str(&origin.routing_key);
    writer.str("priority").carried(exact("priority").unwrap_or(&properties.priority.map(i32::from).into()));
    writer.str("redelivered").bool(origin.redelivered).end();
    if writer.has_json() {
        writer.str(PACKED).bool(true);
    }
    writer.end();
    writer.finish()
}

/// The AMQP properties that are set. Python adds the headers, which py-amqp has there, too.
fn write_properties(writer: &mut Writer, properties: &Properties, body: &EncodedBody) {
    writer.str("content_type").str(&body.content_type);
    writer.str("content_encoding").str(&body.content_encoding);
    if let Some(mode) = properties.delivery_mode {
        writer.str("delivery_mode").int(mode.into());
    }
    if let Some(priority) = properties.priority {
        writer.str("priority").int(priority.into());
    }
    let texts = [
        ("correlation_id", &properties.correlation_id),
        ("reply_to", &properties.reply_to),
        ("expiration", &properties.expiration),
        ("message_id", &properties.message_id),
        ("type", &properties.kind),
        ("user_id", &properties.user_id),
        ("app_id", &properties.app_id),
    ];
    for (name, value) in texts {
        if let Some(value) = value {
            writer.str(name).str(value);
        }
    }
    if let Some(timestamp) = properties.timestamp {
        writer.str("timestamp").uint(timestamp);
    }
}
