//! A message as the columns of its row. `python/celeriac/postgres` writes and reads the same.

use bytes::Bytes;
use celeriac_broker::revocation::{id_key, stamp_keys};
use celeriac_broker::{Address, Envelope, Error};
use celeriac_protocol::codec::{self, Serializer};
use celeriac_protocol::{Map, Message, Value, time};
use uuid::Uuid;

use crate::priorities::Order;

/// The server takes a gigabyte at most for all parameters of a call, and for its answer.
pub(crate) const MAX_SIZE: usize = 512 << 20;

/// The arguments of the function `send`.
#[derive(Clone, Default)]
pub(crate) struct Outgoing {
    pub exchange: String,
    pub routing_key: String,
    pub envelope: Bytes,
    pub body: Bytes,
    pub priority: i32,
    pub task_id: Option<String>,
    pub stamps: Option<String>,
    pub due: Option<f64>,
}

impl Outgoing {
    pub fn new(address: &Address, mut message: Message, order: Order) -> Result<Self, Error> {
        let (body, headers) = (std::mem::take(&mut message.body), &message.headers);
        let id = headers.get("task").and(headers.get("id")).and_then(Value::to_name);
        // Protocol 1 has no headers. Its properties have the id, and unlike those of a result they name a queue for that.
        let id = id
            .or_else(|| message.properties.reply_to.as_ref().and(message.properties.correlation_id.clone()));
        let eta = headers.get("eta").and_then(Value::as_str).and_then(time::parse);
        let mut outgoing = Outgoing {
            exchange: address.exchange.clone(),
            routing_key: address.routing_key.clone(),
            envelope: Bytes::new(),
            body,
            priority: order.column(message.properties.priority),
            task_id: id.map(|id| id_key(&id).unwrap_or_default()),
            stamps: stamps(headers),
            due: eta.map(|eta| eta.timestamp_micros() as f64 / 1e6),
        };
        let envelope = Envelope {
            message,
            exchange: address.exchange.clone(),
            routing_key: address.routing_key.clone(),
            redelivered: false,
            delivery_tag: Uuid::new_v4().to_string(),
        };
        outgoing.envelope = envelope.encode().map_err(Error::unfit)?.into();
        match outgoing.size() {
            ..=MAX_SIZE => Ok(outgoing),
            size => Err(Error::TooLarge { size, limit: MAX_SIZE }),
        }
    }

    pub fn size(&self) -> usize {
        self.envelope.len() + self.body.len()
    }
}

/// The keys by which a task's stamps can be revoked, as a JSON list.
fn stamps(headers: &Map) -> Option<String> {
    let stamps = headers.get("stamps")?.as_map()?.iter();
    let keys: Vec<_> =
        stamps.flat_map(|(header, value)| stamp_keys(header, value)).map(Value::from).collect();
    if keys.is_empty() { None } else { json(&keys.into()) }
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
