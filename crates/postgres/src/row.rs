//! Converts between messages and what the broker's SQL procedures take and return. A stored message has kombu's
//! envelope and the body in separate columns. `python/celeriac/postgres/row.py` writes and reads the same.

use std::sync::Once;

use bytes::Bytes;
use celeriac_broker::commit::Batch;
use celeriac_broker::description::priority_order::UNSTATED;
use celeriac_broker::revocation::is_storable;
use celeriac_broker::{Address, Envelope, Error, Topology};
use celeriac_protocol::codec::{self, Serializer};
use celeriac_protocol::{Message, Value, time};
use serde::Serialize;
use uuid::Uuid;

/// The server takes a gigabyte at most for all parameters of a call, and for its answer.
const MAX_SIZE: usize = 512 << 20;

/// A message to send. Its *facts* are these fields as JSON, with lengths in place of the bytes (`sql/broker/sending.sql`).
#[derive(Default, Serialize)]
pub(crate) struct Outgoing {
    pub exchange: String,
    routing_key: String,
    #[serde(serialize_with = "length")]
    envelope: Bytes,
    #[serde(serialize_with = "length")]
    body: Bytes,
    priority: u8,
    order: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    task_id: Option<String>,
    /// The task's ETA, in seconds since 1970.
    #[serde(skip_serializing_if = "Option::is_none")]
    due: Option<f64>,
    /// The task's Celery stamps, by which it can be revoked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    stamps: Vec<(String, serde_json::Value)>,
    /// Whether it is the reply to a task.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_result: bool,
    /// The type of the exchange, and below its pairs of a queue and a routing key. See [`carrying`](Self::carrying).
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    bindings: Vec<(String, String)>,
    /// The kind and the id of the write to the result store that stores this message instead of sending it.
    #[serde(skip_serializing_if = "Option::is_none")]
    write: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
}

impl Outgoing {
    /// The order is the option `priority_order`, or empty.
    pub(crate) fn new(address: &Address, mut message: Message, order: &'static str) -> Result<Self, Error> {
        let Address { exchange, routing_key, .. } = address.clone();
        if exchange.contains('\0') || routing_key.contains('\0') {
            return Err(Error::unfit("its exchange or routing key has a null character"));
        }
        let (body, headers, properties) =
            (std::mem::take(&mut message.body), &message.headers, &message.properties);
        let id = headers.get("task").and(headers.get("id")).and_then(Value::to_name);
        // A task of protocol 1 has no headers, and its id is the `correlation_id`. A result has one too, but no
        // `reply_to`.
        let id = id.or_else(|| properties.reply_to.as_ref().and(properties.correlation_id.clone()));
        let of_task = |name| id.as_ref().and(headers.get(name));
        let eta = of_task("eta").and_then(Value::as_str).and_then(time::parse);
        let stamps = of_task("stamps").and_then(Value::as_map).into_iter().flat_map(|stamps| stamps.iter());
        let mut outgoing = Outgoing {
            exchange: exchange.clone(),
            routing_key: routing_key.clone(),
            body,
            priority: priority(properties.priority, order),
            order,
            task_id: id.as_deref().map(text),
            due: eta.map(|eta| eta.timestamp_micros() as f64 / 1e6),
            stamps: pairs(stamps),
            is_result: id.is_none() && properties.correlation_id.is_some(),
            ..Outgoing::default()
        };
        let delivery_tag = Uuid::new_v4().to_string();
        let envelope = Envelope { message, exchange, routing_key, redelivered: false, delivery_tag };
        outgoing.envelope = envelope.encode().map_err(Error::unfit)?.into();
        ensure_fits(outgoing.size()).map(|()| outgoing)
    }

    /// A requeued transient message. The server has deleted it on delivery, so it is sent to its queue anew.
    pub(crate) fn again(queue: &str, envelope: Bytes, body: Bytes) -> Self {
        Outgoing { routing_key: queue.to_owned(), envelope, body, ..Outgoing::default() }
    }

    /// Attaches the declared exchange and bindings, by which the server can route the message in a caller's
    /// transaction, where nothing is declared. Auto-delete queues are left out, since they exist only with a worker.
    pub(crate) fn carrying(mut self, declared: &Topology) -> Self {
        let is_lasting =
            |name: &str| declared.queues.iter().any(|queue| queue.name == name && !queue.auto_delete);
        let exchange = declared.exchanges.iter().find(|exchange| exchange.name == self.exchange);
        self.kind = exchange.filter(|_| !self.exchange.is_empty()).map(|exchange| exchange.kind.as_str());
        let bindings =
            declared.bindings.iter().filter(|one| one.exchange == self.exchange && is_lasting(&one.queue));
        self.bindings = bindings.map(|one| (text(&one.queue), text(&one.routing_key))).collect();
        self
    }

    pub(crate) fn into_write(self, kind: &'static str, id: &str) -> Self {
        Outgoing { write: Some(kind), id: Some(text(id)), ..self }
    }

    pub(crate) fn add_to(&self, batch: &mut Batch) -> Result<(), Error> {
        batch.push(&serde_json::to_string(self).map_err(Error::unfit)?, &self.envelope, &self.body);
        Ok(())
    }

    pub(crate) fn size(&self) -> usize {
        self.envelope.len() + self.body.len()
    }
}

/// A batch of these messages.
pub(crate) fn batch<'a>(messages: impl IntoIterator<Item = &'a Outgoing>) -> Result<Batch, Error> {
    let mut batch = Batch::default();
    messages.into_iter().try_for_each(|message| message.add_to(&mut batch)).map(|()| batch)
}

/// Replaces null characters, which no text of PostgreSQL can hold.
pub(crate) fn text(text: &str) -> String {
    text.replace('\0', "\x1a")
}

/// Flattens stamps to pairs of a header and one value. Values that a row cannot hold are left out.
pub(crate) fn pairs<'a>(
    stamps: impl Iterator<Item = (&'a str, &'a Value)>,
) -> Vec<(String, serde_json::Value)> {
    let each = |(header, value): (&'a str, &'a Value)| {
        let stamps =
            value.as_list().unwrap_or(std::slice::from_ref(value)).iter().filter(|stamp| is_storable(stamp));
        stamps.map(move |stamp| {
            (text(header), stamp.as_str().map_or(stamp.as_i64().into(), |one| text(one).into()))
        })
    };
    stamps.flat_map(each).collect()
}

pub(crate) fn json(value: &Value) -> Option<String> {
    String::from_utf8(codec::encode(value, Serializer::Json, None).ok()?.data.into()).ok()
}

/// Reads a row. With an invalid envelope it has only its body, so that a worker rejects it like any invalid message.
pub(crate) fn read(envelope: Bytes, body: Bytes, added_headers: Option<&str>) -> Envelope {
    let mut envelope = Envelope::decode(envelope).unwrap_or_else(|error| {
        tracing::error!("A row has an invalid envelope, and is delivered without it: {error}");
        Envelope::default()
    });
    envelope.message.body = body;
    if let Some(Ok(Value::Map(added))) = added_headers.map(|json| codec::carry_json(json.as_bytes())) {
        added.into_iter().for_each(|(name, value)| _ = envelope.message.headers.insert(name, value));
    }
    envelope
}

/// A message's priority, or 0. It warns once if a priority is used although the app has not set `priority_order`.
fn priority(priority: Option<u8>, order: &str) -> u8 {
    static WARNING: Once = Once::new();
    if order.is_empty() && priority > Some(0) {
        WARNING.call_once(|| tracing::warn!("{UNSTATED}"));
    }
    priority.unwrap_or(0)
}

pub(crate) fn ensure_fits(size: usize) -> Result<(), Error> {
    if size > MAX_SIZE { Err(Error::TooLarge { size, limit: MAX_SIZE }) } else { Ok(()) }
}

fn length<S: serde::Serializer>(bytes: &Bytes, serializer: S) -> Result<S::Ok, S::Error> {
    bytes.len().serialize(serializer)
}
