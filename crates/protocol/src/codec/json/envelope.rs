//! `{"__type__": ..., "__value__": ...}`: how kombu writes types that JSON does not have.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::{Map, Value};

pub(crate) const TYPE: &str = "__type__";
pub(crate) const CONTENT: &str = "__value__";

/// Whether kombu takes this dict for an envelope.
pub(crate) fn is_envelope(map: &Map) -> bool {
    map.len() == 2 && map.get(TYPE).is_some() && map.get(CONTENT).is_some()
}

/// Recognizes an envelope by its keys, while a dict is scanned.
#[derive(Default)]
pub(super) struct SeenKeys {
    has_type: bool,
    has_content: bool,
    has_other: bool,
}

impl SeenKeys {
    pub(super) fn add(&mut self, key: &str) {
        match key {
            TYPE => self.has_type = true,
            CONTENT => self.has_content = true,
            _ => self.has_other = true,
        }
    }

    pub(super) fn is_envelope(&self) -> bool {
        self.has_type && self.has_content && !self.has_other
    }
}

/// Reads the value in an envelope of one of kombu's own types.
pub(super) fn open(mut map: Map) -> Result<Value, String> {
    let content = map.remove(CONTENT).unwrap_or_default();
    let Some(Value::String(kind)) = map.remove(TYPE) else { return Err(format!("{TYPE} must be str")) };
    match (kind.as_str(), content) {
        ("datetime", Value::String(text)) => Ok(Value::DateTime(text)),
        ("date", Value::String(text)) => Ok(Value::Date(text)),
        ("time", Value::String(text)) => Ok(Value::Time(text)),
        ("decimal", Value::String(text)) => Ok(Value::Decimal(text)),
        ("bytes", Value::String(text)) => Ok(Value::Bytes(text.into_bytes())),
        ("base64", Value::String(text)) => {
            STANDARD.decode(&text).map(Value::Bytes).map_err(|error| format!("base64: {error}"))
        }
        ("uuid", Value::Map(mut fields)) => match fields.remove("hex") {
            Some(Value::String(hex)) if fields.is_empty() && is_uuid(&hex) => Ok(Value::Uuid(hex)),
            _ => Err("a uuid must be {\"hex\": 32 hexadecimal digits}".to_owned()),
        },
        ("datetime" | "date" | "time" | "decimal" | "bytes" | "base64" | "uuid", content) => {
            Err(format!("{TYPE} {kind:?} cannot hold {}", content.type_name()))
        }
        _ => Err(format!("unsupported {TYPE} {kind:?}")),
    }
}

/// The type name and the content of a value's envelope; `None` if JSON has the type.
pub(super) fn seal(value: &Value) -> Option<(&'static str, String)> {
    match value {
        Value::DateTime(text) => Some(("datetime", text.clone())),
        Value::Date(text) => Some(("date", text.clone())),
        Value::Time(text) => Some(("time", text.clone())),
        Value::Decimal(text) => Some(("decimal", text.clone())),
        Value::Uuid(text) => Some(("uuid", text.clone())),
        Value::Bytes(bytes) => Some(match std::str::from_utf8(bytes) {
            Ok(text) => ("bytes", text.to_owned()),
            Err(_) => ("base64", STANDARD.encode(bytes)),
        }),
        _ => None,
    }
}

/// The dict that a value was read from. `None` if JSON has the type, and for bytes, which have two envelopes.
pub(crate) fn of(value: &Value) -> Option<Value> {
    let (kind, content) = match value {
        Value::Bytes(_) => return None,
        Value::Uuid(hex) => ("uuid", Map::from_iter([("hex", Value::from(&**hex))]).into()),
        _ => seal(value).map(|(kind, text)| (kind, Value::String(text)))?,
    };
    Some(Map::from_iter([(TYPE, kind.into()), (CONTENT, content)]).into())
}

fn is_uuid(text: &str) -> bool {
    text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit())
        && text.bytes().filter(|byte| *byte != b'-').count() == 32
}
