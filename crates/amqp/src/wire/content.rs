//! Reads and writes the content header, the frame before a message's body. It has the body's size, 16 flags that say
//! which properties are present, from the highest bit down, and then the values of those properties.

use bytes::BufMut;
use celeriac_broker::Error;
use celeriac_protocol::{Map, Message, Properties, Value};

use super::fields::{put_table, read_table};
use super::frame::{Reader, put_short};

/// The only property of AMQP that has no field in [`Properties`]. A message carries such properties as a map in the
/// header [`Properties::EXTRA_HEADER`], which is never sent as a header itself.
const CLUSTER_ID: &str = "cluster_id";
/// The class `basic`, and a number that is always 0.
const START: [u8; 4] = [0, 60, 0, 0];

/// Returns the size of the body, and the message without it.
pub(crate) fn read_header(payload: &[u8]) -> Option<(u64, Message)> {
    let mut input = Reader(payload.get(START.len()..)?);
    let size = input.u64()?;
    let mut list = Present { bits: input.u16()?, input };
    let (content_type, content_encoding) = (list.text(), list.text());
    let mut headers = list.next(|input| read_table(input, /* depth */ 0)).unwrap_or_default();
    let properties = Properties {
        content_type,
        content_encoding,
        delivery_mode: list.next(Reader::u8),
        priority: list.next(Reader::u8),
        correlation_id: list.text(),
        reply_to: list.text(),
        expiration: list.text(),
        message_id: list.text(),
        timestamp: list.next(Reader::u64),
        kind: list.text(),
        user_id: list.text(),
        app_id: list.text(),
    };
    // A sender must not forge properties by setting this header itself, since receivers trust the broker's `user_id`.
    headers.remove(Properties::EXTRA_HEADER);
    if let Some(id) = list.text() {
        headers.insert(Properties::EXTRA_HEADER, Map::from_iter([(CLUSTER_ID, Value::from(id))]));
    }
    Some((size, Message { headers, properties, ..Message::default() }))
}

/// Reads the properties in their order. Each call takes the next bit, and reads a value only if that is set.
struct Present<'a> {
    bits: u16,
    input: Reader<'a>,
}

impl<'a> Present<'a> {
    fn next<T>(&mut self, read: impl FnOnce(&mut Reader<'a>) -> Option<T>) -> Option<T> {
        self.bits = self.bits.rotate_left(1);
        if self.bits & 1 == 1 { read(&mut self.input) } else { None }
    }

    fn text(&mut self) -> Option<String> {
        self.next(Reader::short).map(String::from)
    }
}

enum Property<'a> {
    Text(&'static str, &'a str),
    Headers,
    Byte(u8),
    Time(u64),
}

fn text<'a>(name: &'static str, text: &'a Option<String>) -> Option<Property<'a>> {
    Some(Property::Text(name, text.as_deref()?))
}

pub(crate) fn header(Message { headers, properties, body }: &Message) -> Result<Vec<u8>, Error> {
    // As in py-amqp, other properties that AMQP does not have are left out.
    let cluster_id =
        headers.get(Properties::EXTRA_HEADER).and_then(|extra| extra.as_map()?.get(CLUSTER_ID)?.as_str());
    let list = [
        text("content_type", &properties.content_type),
        text("content_encoding", &properties.content_encoding),
        (!headers.is_empty()).then_some(Property::Headers),
        properties.delivery_mode.map(Property::Byte),
        properties.priority.map(Property::Byte),
        text("correlation_id", &properties.correlation_id),
        text("reply_to", &properties.reply_to),
        text("expiration", &properties.expiration),
        text("message_id", &properties.message_id),
        properties.timestamp.map(Property::Time),
        text("type", &properties.kind),
        text("user_id", &properties.user_id),
        text("app_id", &properties.app_id),
        cluster_id.map(|id| Property::Text(CLUSTER_ID, id)),
    ];
    let mut out = Vec::with_capacity(1024);
    out.extend(START);
    out.put_u64(body.len() as u64);
    // One flag for each property, with the first in the highest bit.
    out.put_u16(list.iter().fold(0, |bits, one| bits << 1 | u16::from(one.is_some())) << (16 - list.len()));
    for property in list.into_iter().flatten() {
        match property {
            Property::Text(name, text) => put_short(&mut out, name, text)?,
            Property::Headers => {
                put_table(&mut out, headers.iter().filter(|(name, _)| *name != Properties::EXTRA_HEADER), 0)?
            }
            Property::Byte(byte) => out.put_u8(byte),
            Property::Time(seconds) => out.put_u64(seconds),
        }
    }
    Ok(out)
}
