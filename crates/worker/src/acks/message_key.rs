//! Identifies a message across deliveries.

use std::fmt;

use celeriac_protocol::{EncodedBody, Map, Properties, TaskHeaders, TaskMessage, Value, time};
use chrono::{DateTime, Utc};
use uuid::{Uuid, Version};
use xxhash_rust::xxh3::xxh3_128;

/// The headers that brokers add or change when they deliver a message again, and `celeriac_originals`, which only
/// repeats fields that are hashed anyway.
const UNHASHED_HEADERS: [&str; 4] =
    ["redelivered", "x-delivery-count", "x-acquired-count", "celeriac_originals"];

/// A 128-bit hash of all that a task message says, and of the way that it came. The task's id is not enough:
/// callers choose ids, and use one for several calls.
///
/// Keys are stored in a file. If the way to compute them changes, the tasks in older files run again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct MessageKey([u8; 16]);

impl MessageKey {
    /// The key of a message, whose `route` is its exchange, routing key and queue. Returns `None` unless the task's id
    /// is a random UUID: a caller that chooses ids often sends an identical message on purpose, and that must run.
    pub(crate) fn of(message: &TaskMessage, route: [&str; 3], is_amqp: bool) -> Option<Self> {
        let id = Uuid::try_parse(&message.headers.id).ok()?;
        if id.get_version() != Some(Version::Random) {
            return None;
        }
        let mut content = Content { hashed: Vec::with_capacity(1024), is_amqp };
        route.iter().for_each(|name| content.bytes(name));
        content.headers(&message.headers);
        content.properties(&message.properties);
        content.body(&message.body);
        Some(MessageKey(xxh3_128(&content.hashed).to_be_bytes()))
    }

    /// Reads what [`Display`](fmt::Display) writes: 32 hexadecimal digits.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let number = u128::from_str_radix(text, 16).ok().filter(|_| text.len() == 32)?;
        Some(MessageKey(number.to_be_bytes()))
    }

    #[cfg(test)]
    pub(super) fn random() -> Self {
        MessageKey(Uuid::new_v4().into_bytes())
    }
}

impl fmt::Display for MessageKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:032x}", u128::from_be_bytes(self.0))
    }
}

/// The bytes that are hashed. Each part has its length or a tag, so that different messages give different bytes.
struct Content {
    hashed: Vec<u8>,
    is_amqp: bool,
}

impl Content {
    fn headers(&mut self, headers: &TaskHeaders) {
        let TaskHeaders {
            lang,
            task,
            id,
            shadow,
            eta,
            expires,
            group,
            group_index,
            retries,
            time_limit,
            soft_time_limit,
            float_limits: _,
            root_id,
            parent_id,
            argsrepr,
            kwargsrepr,
            origin,
            ignore_result,
            ignore_result_unsaid,
            replaced_task_nesting,
            stamped_headers,
            stamps,
            other,
        } = headers;
        [lang, task, id].iter().for_each(|text| self.bytes(text));
        self.texts([shadow, group, root_id, parent_id, argsrepr, kwargsrepr, origin]);
        for time in [eta, expires] {
            self.optional(time.as_ref().map(DateTime::<Utc>::timestamp_micros).map(i64::to_le_bytes));
        }
        for limit in [time_limit, soft_time_limit] {
            self.optional(limit.map(f64::to_le_bytes));
        }
        self.optional(group_index.map(i64::to_le_bytes));
        self.hashed.extend(retries.to_le_bytes());
        self.hashed.extend(replaced_task_nesting.to_le_bytes());
        self.hashed.extend([u8::from(*ignore_result), u8::from(*ignore_result_unsaid)]);
        self.length(stamped_headers.as_ref().map_or(0, Vec::len));
        stamped_headers.iter().flatten().for_each(|name| self.bytes(name));
        self.map(stamps, &[]);
        self.map(other, &UNHASHED_HEADERS);
    }

    fn properties(&mut self, properties: &Properties) {
        let Properties {
            content_type: _,
            content_encoding: _,
            delivery_mode,
            priority,
            correlation_id,
            reply_to,
            expiration,
            message_id,
            timestamp,
            kind,
            user_id,
            app_id,
        } = properties;
        self.texts([correlation_id, reply_to, expiration, message_id, kind, user_id, app_id]);
        self.optional(delivery_mode.map(u8::to_le_bytes));
        self.optional(priority.map(u8::to_le_bytes));
        self.optional(timestamp.map(u64::to_le_bytes));
    }

    /// Adds the hash of the data, which may be large.
    fn body(&mut self, body: &EncodedBody) {
        self.bytes(&body.content_type);
        self.bytes(&body.content_encoding);
        self.optional(body.compression.as_ref());
        self.hashed.extend(xxh3_128(&body.data).to_le_bytes());
    }

    /// Adds entries in the order of their names: RabbitMQ sorts headers when it adds one.
    fn map(&mut self, map: &Map, without: &[&str]) {
        let mut entries: Vec<_> = map.iter().filter(|(name, _)| !without.contains(name)).collect();
        entries.sort_unstable_by_key(|(name, _)| *name);
        self.length(entries.len());
        for (name, value) in entries {
            self.bytes(name);
            self.value(value);
        }
    }

    /// Adds a value, with a number for its type. The decoders limit the depth of a value, and so this recursion.
    fn value(&mut self, value: &Value) {
        match value {
            Value::Null => self.hashed.push(0),
            Value::Bool(flag) => self.tagged(1, [u8::from(*flag)]),
            Value::Int(number) => self.tagged(2, number.to_le_bytes()),
            Value::BigInt(text) => self.tagged(3, text),
            Value::Float(number) => self.tagged(4, number.to_le_bytes()),
            Value::String(text) => self.tagged(5, text),
            Value::Bytes(bytes) => self.tagged(6, bytes),
            // An AMQP timestamp, as in `x-death`, is hashed as an integer, to match the keys in existing files.
            Value::DateTime(text) => match time::parse(text) {
                Some(time) if self.is_amqp && time.timestamp_subsec_nanos() == 0 => {
                    self.value(&time.timestamp().into())
                }
                _ => self.tagged(7, text),
            },
            Value::Date(text) => self.tagged(8, text),
            Value::Time(text) => self.tagged(9, text),
            Value::Decimal(text) => self.tagged(10, text),
            Value::Uuid(text) => self.tagged(11, text),
            Value::List(items) => {
                self.hashed.push(12);
                self.length(items.len());
                items.iter().for_each(|item| self.value(item));
            }
            Value::Map(map) => {
                self.hashed.push(13);
                self.map(map, &[]);
            }
        }
    }

    fn texts<const N: usize>(&mut self, texts: [&Option<String>; N]) {
        texts.iter().for_each(|text| self.optional(text.as_ref()));
    }

    fn optional(&mut self, bytes: Option<impl AsRef<[u8]>>) {
        match bytes {
            Some(bytes) => self.tagged(1, bytes),
            None => self.hashed.push(0),
        }
    }

    fn tagged(&mut self, tag: u8, bytes: impl AsRef<[u8]>) {
        self.hashed.push(tag);
        self.bytes(bytes);
    }

    fn bytes(&mut self, bytes: impl AsRef<[u8]>) {
        self.length(bytes.as_ref().len());
        self.hashed.extend_from_slice(bytes.as_ref());
    }

    fn length(&mut self, length: usize) {
        self.hashed.extend((length as u64).to_le_bytes());
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use celeriac_protocol::Body;
    use celeriac_protocol::codec::Serializer;

    use super::*;

    const ROUTE: [&str; 3] = ["", "celery", "celery"];

    fn changed(change: impl FnOnce(&mut TaskMessage)) -> Option<MessageKey> {
        let headers = TaskHeaders::new("book", "f81d4fae-7dec-41d0-a765-00a0c91e6bf6");
        let mut message = TaskMessage::new(headers, &Body::default(), Serializer::Json, None).unwrap();
        change(&mut message);
        MessageKey::of(&message, ROUTE, false)
    }

    #[test]
    fn calls_with_one_id_have_different_keys() {
        let changes: [fn(&mut TaskMessage); 12] = [
            |_| {},
            |message| message.headers.task = "release".to_owned(),
            |message| message.body.data = "[[1], {}, {}]".into(),
            |message| message.headers.eta = Some(DateTime::UNIX_EPOCH),
            |message| message.headers.expires = Some(DateTime::UNIX_EPOCH),
            |message| message.headers.retries = 1,
            |message| message.headers.replaced_task_nesting = 1,
            |message| message.headers.origin = Some("gen2@host".to_owned()),
            |message| drop(message.headers.other.insert("tenant", 1)),
            |message| drop(message.headers.other.insert("tenant", "1")),
            |message| drop(message.headers.stamps.insert("tenant", 1)),
            |message| message.properties.reply_to = Some("caller".to_owned()),
        ];
        let keys: HashSet<_> = changes.iter().map(|change| changed(change).unwrap()).collect();
        assert_eq!(keys.len(), changes.len());
    }

    #[test]
    fn what_a_broker_changes_does_not_count() {
        let with = |names: &[&'static str]| {
            changed(|message| message.headers.other = names.iter().map(|name| (*name, 1.into())).collect())
        };
        assert_eq!(
            with(&["b", "a"]),
            with(&["a", "b", "redelivered", "x-acquired-count", "x-delivery-count"])
        );
    }

    #[test]
    fn an_id_that_is_not_random_has_no_key() {
        for id in ["nightly", "f81d4fae-7dec-51d0-a765-00a0c91e6bf6"] {
            assert_eq!(changed(|message| message.headers.id = id.to_owned()), None);
        }
    }
}
