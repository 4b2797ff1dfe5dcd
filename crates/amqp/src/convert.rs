//! Converts AMQP's field tables and properties, in both directions.

pub(crate) mod typed;

use std::time::{Duration, SystemTime};

use amqprs::{BasicProperties, ByteArray, FieldArray, FieldName, FieldTable, FieldValue};
use bytes::Bytes;
use celeriac_broker::{Error, Offset, Subscription};
use celeriac_protocol::{Map, Message, Properties, Value};

/// Nested tables are cut off below this depth. py-amqp reaches Python's recursion limit before it.
const MAX_DEPTH: usize = 500;

/// The only property of AMQP that has no field in [`Properties`].
const CLUSTER_ID: &str = "cluster_id";

/// Checks the length of an AMQP short string, which has at most 255 bytes.
pub(crate) fn check_short_string(what: &str, text: &str) -> Result<(), Error> {
    if text.len() <= usize::from(u8::MAX) {
        return Ok(());
    }
    Err(Error::NotAccepted(format!("{what} is longer than 255 bytes")))
}

pub(crate) fn message(properties: &BasicProperties, body: Vec<u8>) -> Message {
    let mut headers = properties.headers().map(map).unwrap_or_default();
    // A sender must not be able to forge properties by a header: the broker vouches for `user_id`.
    headers.remove(Properties::EXTRA_HEADER);
    if let Some(id) = properties.cluster_id() {
        headers.insert(Properties::EXTRA_HEADER, Map::from_iter([(CLUSTER_ID, Value::from(id.as_str()))]));
    }
    Message {
        headers,
        properties: Properties {
            content_type: properties.content_type().cloned(),
            content_encoding: properties.content_encoding().cloned(),
            delivery_mode: properties.delivery_mode(),
            priority: properties.priority(),
            correlation_id: properties.correlation_id().cloned(),
            reply_to: properties.reply_to().cloned(),
            expiration: properties.expiration().cloned(),
            message_id: properties.message_id().cloned(),
            timestamp: properties.timestamp(),
            kind: properties.message_type().cloned(),
            user_id: properties.user_id().cloned(),
            app_id: properties.app_id().cloned(),
        },
        body: Bytes::from(body),
    }
}

pub(crate) fn properties(headers: &Map, properties: &Properties) -> Result<BasicProperties, Error> {
    let mut out = BasicProperties::default();
    if let Some(extra) = headers.get(Properties::EXTRA_HEADER) {
        // As in py-amqp, properties that AMQP does not have are left out.
        if let Some(id) = extra.as_map().and_then(|extra| extra.get(CLUSTER_ID)?.as_str()) {
            check_short_string(CLUSTER_ID, id)?;
            out.with_cluster_id(id);
        }
        let mut headers = headers.clone();
        headers.remove(Properties::EXTRA_HEADER);
        out.with_headers(table(&headers, 0)?);
    } else if !headers.is_empty() {
        out.with_headers(table(headers, 0)?);
    }
    type Set = for<'a> fn(&'a mut BasicProperties, &str) -> &'a mut BasicProperties;
    let texts: [(&str, &Option<String>, Set); 9] = [
        ("content_type", &properties.content_type, BasicProperties::with_content_type),
        ("content_encoding", &properties.content_encoding, BasicProperties::with_content_encoding),
        ("correlation_id", &properties.correlation_id, BasicProperties::with_correlation_id),
        ("reply_to", &properties.reply_to, BasicProperties::with_reply_to),
        ("expiration", &properties.expiration, BasicProperties::with_expiration),
        ("message_id", &properties.message_id, BasicProperties::with_message_id),
        ("type", &properties.kind, BasicProperties::with_message_type),
        ("user_id", &properties.user_id, BasicProperties::with_user_id),
        ("app_id", &properties.app_id, BasicProperties::with_app_id),
    ];
    for (name, text, set) in texts {
        if let Some(text) = text {
            check_short_string(name, text)?;
            set(&mut out, text);
        }
    }
    if let Some(mode) = properties.delivery_mode {
        out.with_delivery_mode(mode);
    }
    if let Some(priority) = properties.priority {
        out.with_priority(priority);
    }
    if let Some(timestamp) = properties.timestamp {
        out.with_timestamp(timestamp);
    }
    Ok(out)
}

fn map(table: &FieldTable) -> Map {
    table.as_ref().iter().map(|(name, field)| (Map::key(name.as_ref()), value(field.clone(), 0))).collect()
}

/// The library gives the items of an array only to its owner, and a clone at each level would take quadratic memory.
fn value(field: FieldValue, depth: usize) -> Value {
    match field {
        FieldValue::V => Value::Null,
        FieldValue::t(flag) => Value::Bool(flag),
        FieldValue::b(number) => Value::Int(number.into()),
        FieldValue::B(number) => Value::Int(number.into()),
        FieldValue::s(number) => Value::Int(number.into()),
        FieldValue::u(number) => Value::Int(number.into()),
        FieldValue::I(number) => Value::Int(number.into()),
        FieldValue::i(number) => Value::Int(number.into()),
        FieldValue::l(number) => Value::Int(number),
        FieldValue::f(number) => Value::Float(number.into()),
        FieldValue::d(number) => Value::Float(number),
        FieldValue::S(text) => Value::String(text.into()),
        FieldValue::T(seconds) => typed::read_time(seconds),
        FieldValue::D(decimal) => typed::read_decimal(&decimal).into(),
        FieldValue::x(bytes) => Value::Bytes(bytes.into()),
        FieldValue::A(_) | FieldValue::F(_) if depth >= MAX_DEPTH => Value::Null,
        FieldValue::A(items) => {
            Value::List(Vec::from(items).into_iter().map(|item| value(item, depth + 1)).collect())
        }
        FieldValue::F(mut table) => {
            let names: Vec<FieldName> = table.as_ref().keys().cloned().collect();
            let entry =
                |name: &FieldName| Some((Map::key(name.as_ref()), value(table.remove(name)?, depth + 1)));
            Value::Map(names.iter().filter_map(entry).collect())
        }
    }
}

fn table(map: &Map, depth: usize) -> Result<FieldTable, Error> {
    let mut table = FieldTable::new();
    for (key, value) in map.iter() {
        check_short_string("a header's name", key)?;
        let name =
            FieldName::try_from(key).map_err(|_| Error::NotAccepted(format!("header name {key:?}")))?;
        table.insert(name, field(value, depth)?);
    }
    Ok(table)
}

fn field(value: &Value, depth: usize) -> Result<FieldValue, Error> {
    if depth > MAX_DEPTH {
        return Err(Error::NotAccepted("headers are nested too deeply".to_owned()));
    }
    if value.as_verbatim().is_some() {
        return field(&value.approximate(), depth);
    }
    if let Some(field) = typed::write(value) {
        return Ok(field);
    }
    let too_long = || Error::NotAccepted("a header is too long".to_owned());
    Ok(match value {
        Value::Null => FieldValue::V,
        Value::Bool(flag) => FieldValue::t(*flag),
        // py-amqp writes `L` for longer numbers, which workers of version 0.2.0 cannot read.
        Value::Int(number) => match i32::try_from(*number) {
            Ok(number) => FieldValue::I(number),
            Err(_) => FieldValue::l(*number),
        },
        Value::Float(number) => FieldValue::d(*number),
        Value::Bytes(bytes) => FieldValue::x(ByteArray::try_from(bytes.clone()).map_err(|_| too_long())?),
        Value::List(items) => {
            let items: Vec<_> = items.iter().map(|item| field(item, depth + 1)).collect::<Result<_, _>>()?;
            FieldValue::A(FieldArray::try_from(items).map_err(|_| too_long())?)
        }
        Value::Map(map) => FieldValue::F(table(map, depth + 1)?),
        Value::String(text)
        | Value::BigInt(text)
        | Value::DateTime(text)
        | Value::Date(text)
        | Value::Time(text)
        | Value::Decimal(text)
        | Value::Uuid(text) => FieldValue::S(text.as_str().try_into().map_err(|_| too_long())?),
    })
}

/// The arguments of a queue, including those that have a field of their own in
/// [`Queue`](celeriac_broker::Queue).
pub(crate) fn queue_arguments(queue: &celeriac_broker::Queue) -> Result<FieldTable, Error> {
    use celeriac_broker::QueueKind;
    let mut map = queue.arguments.clone();
    let millis = |time: std::time::Duration| Value::from(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
    match queue.kind {
        // If quorum queues are the default of the virtual host, they refuse an argument that only classic
        // queues have.
        QueueKind::Classic if queue.max_priority.is_some() => drop(map.insert("x-queue-type", "classic")),
        QueueKind::Classic => {}
        QueueKind::Quorum => drop(map.insert("x-queue-type", "quorum")),
        QueueKind::Stream => drop(map.insert("x-queue-type", "stream")),
    }
    if let Some(priority) = queue.max_priority {
        map.insert("x-max-priority", i64::from(priority));
    }
    if let Some(expires) = queue.expires {
        map.insert("x-expires", millis(expires));
    }
    if let Some(ttl) = queue.message_ttl {
        map.insert("x-message-ttl", millis(ttl));
    }
    if let Some(exchange) = &queue.dead_letter_exchange {
        map.insert("x-dead-letter-exchange", exchange.as_str());
    }
    if let Some(key) = &queue.dead_letter_routing_key {
        map.insert("x-dead-letter-routing-key", key.as_str());
    }
    table(&map, 0)
}

/// The arguments of a consumer. RabbitMQ has them for streams.
pub(crate) fn consumer_arguments(subscription: &Subscription) -> Result<FieldTable, Error> {
    let offset = match subscription.offset {
        None => return Ok(FieldTable::new()),
        Some(Offset::First) => field(&"first".into(), 0)?,
        Some(Offset::Last) => field(&"last".into(), 0)?,
        Some(Offset::Next) => field(&"next".into(), 0)?,
        // A point in time, since LavinMQ does not support intervals.
        Some(Offset::Ago(time)) => FieldValue::T(seconds_before(SystemTime::now(), time)),
    };
    let mut table = FieldTable::new();
    if let Ok(name) = FieldName::try_from("x-stream-offset") {
        table.insert(name, offset);
    }
    Ok(table)
}

/// Whole seconds since the epoch, rounded down.
fn seconds_before(now: SystemTime, time: Duration) -> u64 {
    let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    now.saturating_sub(time).as_secs()
}

pub(crate) fn exchange_arguments(map: &Map) -> Result<FieldTable, Error> {
    table(map, 0)
}
