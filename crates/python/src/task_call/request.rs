//! The request of a task as Celery's tracer and Celery's own request class take it (`celery/worker/request.py`,
//! `_request_dict`).

use celeriac_protocol::codec::{self, Serializer};
use celeriac_protocol::{EncodedBody, Map, Properties, Value};
use celeriac_worker::Origin;

use crate::host::marshal::{MarshalError, Writer};

/// The marshalled request of a message.
///
/// # Errors
/// [`MarshalError::Large`].
pub fn marshal(
    headers: &Map,
    properties: &Properties,
    body: &EncodedBody,
    origin: &Origin,
    hostname: &str,
) -> Result<Vec<u8>, MarshalError> {
    let mut writer = Writer::new();
    writer.dict();
    let mut extra = None;
    for (key, value) in headers.iter() {
        if key == Properties::EXTRA_HEADER {
            extra = value.as_map();
        } else {
            writer.str(key).value(value);
        }
    }
    write_properties(writer.str("properties").dict(), properties, body);
    if let Some(extra) = extra {
        write_extra_properties(&mut writer, extra);
    }
    writer.end();
    text(writer.str("reply_to"), properties.reply_to.as_deref());
    text(writer.str("correlation_id"), properties.correlation_id.as_deref());
    writer.str("hostname").str(hostname);
    writer.str("delivery_info").dict();
    writer.str("exchange").str(&origin.exchange).str("routing_key").str(&origin.routing_key);
    priority(writer.str("priority"), properties);
    writer.str("redelivered").bool(origin.redelivered).end().end();
    writer.finish()
}

/// The AMQP properties that are set. Python adds the headers, which py-amqp has there, too.
fn write_properties(writer: &mut Writer, properties: &Properties, body: &EncodedBody) {
    writer.str("content_type").str(&body.content_type);
    writer.str("content_encoding").str(&body.content_encoding);
    if let Some(mode) = properties.delivery_mode {
        writer.str("delivery_mode").int(mode.into());
    }
    if properties.priority.is_some() {
        priority(writer.str("priority"), properties);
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

/// The properties without a field, and the exact values of those that did not fit theirs: in a dict, the later
/// value of a key holds. marshal writes a UUID, a time or a decimal as text, so these also go as kombu's JSON, which
/// Python decodes (`python/celeriac/request.py`).
fn write_extra_properties(writer: &mut Writer, extra: &Map) {
    for (name, value) in extra.iter() {
        writer.str(name).value(value);
    }
    let typed = extra.iter().filter(|(_, value)| needs_json(value));
    let typed: Map = typed.map(|(name, value)| (name.to_owned(), value.clone())).collect();
    if !typed.is_empty()
        && let Ok(json) = codec::encode(&typed.into(), Serializer::Json, None)
    {
        writer.str(Properties::EXTRA_HEADER).bytes(&json.data);
    }
}

fn needs_json(value: &Value) -> bool {
    match value {
        Value::DateTime(_) | Value::Date(_) | Value::Time(_) | Value::Decimal(_) | Value::Uuid(_) => true,
        Value::List(items) => items.iter().any(needs_json),
        Value::Map(map) => map.iter().any(|(_, value)| needs_json(value)),
        _ => false,
    }
}

fn text(writer: &mut Writer, text: Option<&str>) {
    match text {
        Some(text) => writer.str(text),
        None => writer.none(),
    };
}

fn priority(writer: &mut Writer, properties: &Properties) {
    match properties.priority {
        Some(priority) => writer.int(priority.into()),
        None => writer.none(),
    };
}
