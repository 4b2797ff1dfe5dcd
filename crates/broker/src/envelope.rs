//! Kombu's JSON form of a message, for brokers without headers (`kombu/transport/virtual/base.py`,
//! `Channel.prepare_message` and `Message`).

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use celeriac_protocol::codec::{self, Accept, DecodeError, EncodeError, Serializer};
use celeriac_protocol::outline::{Outline, SMALL};
use celeriac_protocol::{EncodedBody, Map, Message, Properties, Value};

/// A message with the data that a broker without headers has to store in it.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Envelope {
    pub message: Message,
    /// The exchange that it was published to.
    pub exchange: String,
    /// The routing key that it was published with.
    pub routing_key: String,
    /// Whether it was delivered before and requeued.
    pub redelivered: bool,
    /// Identifies the delivery. Kombu requires one, and it has to be unique.
    pub delivery_tag: String,
}

#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum EnvelopeError {
    /// They are not valid JSON, or exceed 1 GiB.
    #[error(transparent)]
    Json(#[from] DecodeError),
    /// They are JSON of another shape.
    #[error("invalid message envelope: {0}")]
    Shape(&'static str),
}

impl Envelope {
    /// Writes the JSON that kombu reads. The body is written as base64, as kombu does.
    ///
    /// # Errors
    /// When JSON cannot represent the value of a header.
    pub fn encode(self) -> Result<Vec<u8>, EncodeError> {
        let Message { mut headers, properties, body } = self.message;
        // This header carries the properties that have no field in `Properties`. They become properties again.
        let extra = headers.remove(Properties::EXTRA_HEADER);
        let mut outer = Map::with_capacity(6);
        outer.insert("content-encoding", properties.content_encoding.clone());
        outer.insert("content-type", properties.content_type.clone());
        outer.insert("headers", headers);
        let mut inner = properties_to_map(properties);
        if let Some(Value::Map(extra)) = extra {
            inner = inner.into_iter().chain(extra).collect();
        }
        let info = [("exchange", Value::from(self.exchange)), ("routing_key", Value::from(self.routing_key))];
        inner.insert("delivery_info", info.into_iter().collect::<Map>());
        inner.insert("body_encoding", "base64");
        inner.insert("delivery_tag", self.delivery_tag);
        outer.insert("properties", inner);
        if self.redelivered {
            outer.insert("redelivered", true);
        }
        let others = codec::encode(&Value::Map(outer), Serializer::Json, None)?.data;
        // The body may be large, so it is encoded straight into the output. The other fields follow without their `{`.
        let mut json = String::with_capacity(body.len().div_ceil(3) * 4 + others.len() + 16);
        json.push_str("{\"body\":\"");
        STANDARD.encode_string(body, &mut json);
        json.push_str("\",");
        let mut json = json.into_bytes();
        json.extend_from_slice(&others[1..]);
        Ok(json)
    }

    /// Reads what kombu or [`encode`](Self::encode) has written. Properties that [`Properties`] cannot
    /// hold as they are go to the header [`Properties::EXTRA_HEADER`]. Values that only Python has stay
    /// [JSON text](Value::as_verbatim).
    ///
    /// # Errors
    /// When it is not a JSON object, or its body is neither text nor base64.
    pub fn decode(bytes: Bytes) -> Result<Self, EnvelopeError> {
        const NO_OBJECT: EnvelopeError = EnvelopeError::Shape("it is not a JSON object");
        if bytes.len() <= SMALL {
            let Value::Map(outer) = codec::carry_json(&bytes)? else { return Err(NO_OBJECT) };
            return Self::from_fields(outer, None);
        }
        // A large envelope is only outlined, which finds its fields without decoding them, so the body is not copied.
        let content_type = Serializer::Json.content_type().to_owned();
        let json = EncodedBody { content_type, data: bytes, ..EncodedBody::default() };
        let outline = Outline::new(&json, &Accept::default().for_tasks())?;
        let (mut outer, mut body) = (Vec::new(), None);
        for (name, part) in outline.root().entries().ok_or(NO_OBJECT)? {
            match (name == "body").then(|| part.text()).flatten() {
                Some(text) => body = Some(text),
                None => outer.push((Map::key(&name), part.value()?.into_owned())),
            }
        }
        Self::from_fields(outer.into_iter().collect(), body.as_deref())
    }

    /// Builds an envelope from the fields of its JSON object. If `body` is given, it replaces the field of that name.
    fn from_fields(mut outer: Map, body: Option<&str>) -> Result<Self, EnvelopeError> {
        let Some(Value::Map(mut inner)) = outer.remove("properties") else {
            return Err(EnvelopeError::Shape("it has no properties"));
        };
        let mut headers = match outer.remove("headers").filter(Value::is_true) {
            Some(Value::Map(headers)) => headers,
            None => Map::new(),
            Some(_) => return Err(EnvelopeError::Shape("its headers are not a JSON object")),
        };
        let mut info = match inner.remove("delivery_info") {
            Some(Value::Map(info)) => info,
            _ => Map::new(),
        };
        let body = decode_body(body, outer.remove("body"), inner.remove("body_encoding").as_ref())?;
        // Kombu's SQLAlchemy transport writes the first, its Redis transport the second.
        let redelivered = [outer.get("redelivered"), info.get("redelivered")].into_iter().flatten();
        let redelivered = redelivered.filter_map(Value::as_bool).any(|redelivered| redelivered);
        let properties = Properties {
            content_type: text(&mut outer, "content-type"),
            content_encoding: text(&mut outer, "content-encoding"),
            ..properties_from_map(&mut inner)
        };
        let delivery_tag = text(&mut inner, "delivery_tag").unwrap_or_default();
        if !inner.is_empty() {
            headers.insert(Properties::EXTRA_HEADER, inner);
        }
        Ok(Envelope {
            message: Message { headers, properties, body },
            exchange: text(&mut info, "exchange").unwrap_or_default(),
            routing_key: text(&mut info, "routing_key").unwrap_or_default(),
            redelivered,
            delivery_tag,
        })
    }
}

/// Decodes the body, which is the borrowed `text` if there is one, and otherwise the `field`.
fn decode_body(
    text: Option<&str>,
    field: Option<Value>,
    encoding: Option<&Value>,
) -> Result<Bytes, EnvelopeError> {
    let body: Cow<'_, [u8]> = match (text, field) {
        (Some(text), _) => text.as_bytes().into(),
        (_, Some(Value::String(body))) => body.into_bytes().into(),
        (_, Some(Value::Bytes(body))) => body.into(),
        (_, None | Some(Value::Null)) => return Ok(Bytes::new()),
        _ => return Err(EnvelopeError::Shape("its body is not a string")),
    };
    match encoding.and_then(Value::as_str) {
        Some("base64") => {
            match STANDARD.decode(&body).or_else(|_| STANDARD.decode(unwrapped(body.into_owned()))) {
                Ok(body) => Ok(body.into()),
                Err(_) => Err(EnvelopeError::Shape("its body is not valid base64")),
            }
        }
        None | Some("") => Ok(body.into_owned().into()),
        Some(encoding) if encoding.eq_ignore_ascii_case("utf-8") => Ok(body.into_owned().into()),
        Some(_) => Err(EnvelopeError::Shape("its body_encoding is unknown")),
    }
}

/// Clients in other languages break base64 into lines, which Python reads.
fn unwrapped(mut base64: Vec<u8>) -> Vec<u8> {
    base64.retain(|byte| !byte.is_ascii_whitespace());
    base64
}

fn properties_to_map(properties: Properties) -> Map {
    let small = |number: Option<u8>| number.map(|number| Value::Int(number.into()));
    [
        ("delivery_mode", small(properties.delivery_mode)),
        ("priority", small(properties.priority)),
        ("correlation_id", properties.correlation_id.map(Value::from)),
        ("reply_to", properties.reply_to.map(Value::from)),
        ("expiration", properties.expiration.map(Value::from)),
        ("message_id", properties.message_id.map(Value::from)),
        ("timestamp", properties.timestamp.map(Value::from)),
        ("type", properties.kind.map(Value::from)),
        ("user_id", properties.user_id.map(Value::from)),
        ("app_id", properties.app_id.map(Value::from)),
    ]
    .into_iter()
    .filter_map(|(name, value)| Some((name, value?)))
    .collect()
}

/// Removes the properties whose values fit their fields. Others stay in the map, and their fields get the nearest
/// value, if there is one.
fn properties_from_map(map: &mut Map) -> Properties {
    Properties {
        content_type: None,
        content_encoding: None,
        delivery_mode: small_property(map, "delivery_mode"),
        priority: small_property(map, "priority"),
        correlation_id: text_property(map, "correlation_id"),
        reply_to: text_property(map, "reply_to"),
        // This never stays in the map: a retry changes the field, and `encode` would overwrite it with the old value.
        expiration: text(map, "expiration"),
        message_id: text_property(map, "message_id"),
        timestamp: number_property(map, "timestamp"),
        kind: text_property(map, "type"),
        user_id: text_property(map, "user_id"),
        app_id: text_property(map, "app_id"),
    }
}

fn number_property<T: TryFrom<i64>>(map: &mut Map, name: &str) -> Option<T> {
    let number = T::try_from(map.get(name)?.as_i64()?).ok()?;
    map.remove(name);
    Some(number)
}

/// A byte. Any other number, or its text, stays in the map and is clamped to a byte.
fn small_property(map: &mut Map, name: &str) -> Option<u8> {
    number_property(map, name).or_else(|| Some(map.get(name)?.to_name()?.parse::<f64>().ok()? as u8))
}

fn text_property(map: &mut Map, name: &str) -> Option<String> {
    match map.get(name)? {
        Value::String(_) => text(map, name),
        value => value.to_name(),
    }
}

/// Removes a text from the map. A number is accepted too, since some producers write `expiration` without quotes.
fn text(map: &mut Map, name: &str) -> Option<String> {
    match map.remove(name)? {
        Value::String(text) => Some(text),
        Value::Int(number) => Some(number.to_string()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Written by `SimpleQueue.put` of kombu 5.7.0.
    const KOMBU: &str = r#"{"body": "eyJhIjogMX0=", "content-encoding": "utf-8", "content-type":
        "application/json", "headers": {"h": 1}, "properties": {"delivery_mode": 2, "delivery_info": {"exchange": "q",
        "routing_key": "k"}, "priority": 3, "body_encoding": "base64", "delivery_tag":
        "ef02543a-402c-4f65-8088-192500fa635b"}, "redelivered": true}"#;

    #[test]
    fn a_large_envelope_is_read_like_a_small_one() {
        for json in [KOMBU.to_owned(), KOMBU.replace("eyJh", r"eyJh\n"), KOMBU.replace("base64", "utf-8")] {
            let large = json.clone() + &" ".repeat(SMALL);
            assert_eq!(Envelope::decode(large.into()).unwrap(), Envelope::decode(json.into()).unwrap());
        }
    }

    #[test]
    fn kombu_s_envelope_is_read() {
        let envelope = Envelope::decode(Bytes::from_static(KOMBU.as_bytes())).unwrap();
        assert_eq!(envelope.message.body, Bytes::from_static(b"{\"a\": 1}"));
        assert_eq!(envelope.message.headers.get("h"), Some(&Value::Int(1)));
        let properties = &envelope.message.properties;
        assert_eq!(properties.content_type.as_deref(), Some("application/json"));
        assert_eq!((properties.delivery_mode, properties.priority), (Some(2), Some(3)));
        assert_eq!((envelope.exchange.as_str(), envelope.routing_key.as_str()), ("q", "k"));
        assert!(envelope.redelivered);
        let again = Envelope::decode(envelope.clone().encode().unwrap().into()).unwrap();
        assert_eq!(again, envelope);
        let fresh = KOMBU.replace(r#", "redelivered": true}"#, "}");
        assert!(!Envelope::decode(fresh.clone().into()).unwrap().redelivered);
        let redis = fresh.replace(r#""exchange": "q","#, r#""exchange": "q", "redelivered": true,"#);
        assert!(Envelope::decode(redis.into()).unwrap().redelivered);
    }

    #[test]
    fn other_properties_are_kept_and_written_back_as_properties() {
        let usual = Envelope::decode(KOMBU.into()).unwrap();
        assert_eq!(usual.message.headers.len(), 1, "kombu's own properties add no header");
        let own = r#""priority": 300, "user_id": 42, "app_id": "shop", "ordered_by": {"name": null}"#;
        let envelope = Envelope::decode(KOMBU.replace(r#""priority": 3"#, own).into()).unwrap();
        let Message { headers, properties, .. } = &envelope.message;
        let expected = Map::from_iter([
            ("priority", Value::Int(300)),
            ("user_id", Value::Int(42)),
            ("ordered_by", Map::from_iter([("name", Value::Null)]).into()),
        ]);
        assert_eq!(headers.get(Properties::EXTRA_HEADER), Some(&expected.into()));
        assert_eq!((properties.priority, properties.user_id.as_deref()), (Some(255), Some("42")));
        let written = String::from_utf8(envelope.clone().encode().unwrap()).unwrap();
        assert!(!written.contains(Properties::EXTRA_HEADER), "{written}");
        assert_eq!(Envelope::decode(written.into()).unwrap(), envelope);
    }

    #[test]
    fn plain_bodies_are_read() {
        for encoding in ["null", "\"utf-8\"", "\"UTF-8\""] {
            let json = format!(r#"{{"body": "[1]", "properties": {{"body_encoding": {encoding}}}}}"#);
            assert_eq!(Envelope::decode(json.into()).unwrap().message.body, Bytes::from_static(b"[1]"));
        }
    }

    #[test]
    fn the_envelopes_of_other_languages_are_read() {
        let json = r#"{"body": "WzEs\nMl0=\n", "headers": [], "properties": {"body_encoding": "base64", "priority": "6"}}"#;
        let message = Envelope::decode(json.into()).unwrap().message;
        assert_eq!((&*message.body, message.properties.priority), (&b"[1,2]"[..], Some(6)));
    }

    #[test]
    fn other_data_is_refused() {
        for bytes in [
            "",
            "nonsense",
            "[]",
            "{}",
            r#"{"properties": 1}"#,
            r#"{"properties": {}, "headers": [1]}"#,
            r#"{"properties": {}, "body": {}}"#,
            r#"{"properties": {"body_encoding": "rot13"}, "body": "x"}"#,
            r#"{"properties": {"body_encoding": "base64"}, "body": "?"}"#,
        ] {
            assert!(Envelope::decode(bytes.into()).is_err(), "{bytes}");
        }
        assert!(Envelope::decode("[".repeat(1_000_000).into()).is_err());
        assert!(Envelope::decode(Bytes::from_static(b"\xff\xfe")).is_err());
    }
}
