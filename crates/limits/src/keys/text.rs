//! Values as text in keys. Workers of different releases share keys, so these forms must not change.

use std::collections::BTreeMap;

use celeriac_protocol::{Value, repr};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

/// The key of a dict that stands for an object which only Python can read. Its value is the object's type, a hash and,
/// for a subclass of a plain type, the plain value.
pub const OBJECT: &str = "__celeriac_object__";
/// The most bytes of a key that are kept as they are.
const MAX_KEY: usize = 200;

/// What a field is replaced by: mostly Python's `str(value)`.
pub(super) fn plain(value: &Value) -> Result<String, String> {
    Ok(match without_class(value)? {
        Value::String(text)
        | Value::Decimal(text)
        | Value::DateTime(text)
        | Value::Date(text)
        | Value::Time(text) => text.clone(),
        Value::Uuid(text) => hyphenated(text),
        value => exact(value),
    })
}

/// The plain value of an object. Its hash cannot stand in, because equal objects may have different ones.
pub(super) fn without_class(value: &Value) -> Result<&Value, String> {
    match value.as_map().and_then(|map| map.get(OBJECT)?.as_list()) {
        Some([_, _, plain]) => Ok(plain),
        Some([Value::String(kind), _]) => {
            Err(format!("an object of the type {kind} cannot be a part of a key"))
        }
        _ => Ok(value),
    }
}

/// Differs for any two values that differ. The order of a dict does not count.
pub(super) fn exact(value: &Value) -> String {
    if let Some(json) = value.as_verbatim() {
        return format!("json({json})");
    }
    match value {
        Value::Null => "None".to_owned(),
        Value::Bool(_) | Value::Int(_) | Value::Float(_) => repr::value(value),
        Value::BigInt(digits) => digits.clone(),
        Value::String(text) => quoted(text),
        Value::Bytes(bytes) => format!("b\"{}\"", bytes.escape_ascii()),
        Value::List(items) => format!("[{}]", items.iter().map(exact).collect::<Vec<_>>().join(", ")),
        Value::Map(map) => {
            let sorted = map.iter().collect::<BTreeMap<_, _>>().into_iter();
            let items: Vec<_> =
                sorted.map(|(key, item)| format!("{}: {}", quoted(key), exact(item))).collect();
            format!("{{{}}}", items.join(", "))
        }
        Value::Uuid(text) => format!("UUID({})", quoted(&hyphenated(text))),
        Value::Decimal(text) | Value::DateTime(text) | Value::Date(text) | Value::Time(text) => {
            format!("{}({})", value.type_name(), quoted(text))
        }
    }
}

pub(super) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn hyphenated(uuid: &str) -> String {
    Uuid::try_parse(uuid).map_or_else(|_| uuid.to_owned(), |uuid| uuid.to_string())
}

/// A long key keeps its start, for people, and gets a hash of the whole.
pub(super) fn shortened(key: String) -> String {
    if key.len() <= MAX_KEY {
        return key;
    }
    format!("{}…{}", key.chars().take(40).collect::<String>(), hash(&key))
}

pub(super) fn hash(text: &str) -> String {
    format!("{:032x}", xxh3_128(text.as_bytes()))
}
