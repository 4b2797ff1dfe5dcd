//! *Verbatim* values: JSON that Python reads and [`Value`] cannot hold, such as a type that the app has registered with
//! kombu. Rust keeps the text in a dict with one private key, and writes it out unchanged.

use std::borrow::Cow;

use super::{Map, Value};
use crate::codec::{DecodeError, Foreign, json};

/// The only key of the dict that holds the JSON. Only a `Cow::Borrowed` key is recognized. A key from a message is
/// `Cow::Owned`, so no sender can forge a verbatim value.
const KEY: &str = "__celeriac_json__";
/// How many levels of a verbatim value [`Value::approximate`] decodes. Deeper ones become strings.
const MAX_DEPTH: usize = 384;

impl Value {
    /// The JSON text of a value that only Python has ([`Foreign::Keep`]). Such a value is a dict of one key, in whose
    /// place the JSON serializer writes the text.
    pub fn as_verbatim(&self) -> Option<&str> {
        self.as_map()?.as_verbatim()
    }

    /// A copy in which each [verbatim value](Self::as_verbatim) becomes the nearest plain one, such as a dict.
    #[must_use]
    pub fn approximate(&self) -> Value {
        match (self, self.as_verbatim()) {
            (_, Some(text)) => {
                json::read(text.as_bytes(), MAX_DEPTH, Foreign::Approximate).unwrap_or_default()
            }
            (Value::List(items), _) => Value::List(items.iter().map(Value::approximate).collect()),
            (Value::Map(map), _) => {
                Value::Map(map.0.iter().map(|(key, value)| (key.clone(), value.approximate())).collect())
            }
            _ => self.clone(),
        }
    }

    /// Parses all verbatim values in place. `foreign` says whether what Rust cannot hold is an error or approximated.
    pub(crate) fn read_verbatim(&mut self, max_depth: usize, foreign: Foreign) -> Result<(), DecodeError> {
        let read = |item: &mut Value| item.read_verbatim(max_depth.saturating_sub(1), foreign);
        if let Some(text) = self.as_verbatim() {
            *self = json::read(text.as_bytes(), max_depth, foreign)?;
        } else if let Value::List(items) = self {
            items.iter_mut().try_for_each(read)?;
        } else if let Value::Map(map) = self {
            map.0.iter_mut().map(|(_, value)| value).try_for_each(read)?;
        }
        Ok(())
    }

    /// The text for an id or a name that Python has sent as any type. `None` for null, booleans, lists and plain dicts.
    #[doc(hidden)]
    pub fn to_name(&self) -> Option<String> {
        match self {
            // Python's `str` has hyphens, and results are stored under it.
            Value::Uuid(hex) => {
                Some(uuid::Uuid::try_parse(hex).map_or_else(|_| hex.clone(), |id| id.to_string()))
            }
            Value::String(text)
            | Value::BigInt(text)
            | Value::Decimal(text)
            | Value::DateTime(text)
            | Value::Date(text)
            | Value::Time(text) => Some(text.clone()),
            Value::Bytes(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
            Value::Int(_) | Value::Float(_) => Some(crate::repr::value(self)),
            _ => {
                // A registered type is named by its content, `__value__`, or else by its whole JSON.
                let (json, value) = (self.as_verbatim()?, self.approximate());
                let content = value.as_map().and_then(|envelope| envelope.get("__value__"));
                content.unwrap_or(&value).to_name().or_else(|| Some(json.to_owned()))
            }
        }
    }

    pub(crate) fn verbatim(json: &str) -> Value {
        Value::Map(Map(vec![(Cow::Borrowed(KEY), json.into())]))
    }
}

impl Map {
    pub(crate) fn as_verbatim(&self) -> Option<&str> {
        self.text_under_own_key(KEY)
    }

    /// The text of the only entry, if it has this key and the key is borrowed, so that it comes from no message.
    pub(crate) fn text_under_own_key(&self, key: &str) -> Option<&str> {
        match self.0.as_slice() {
            [(Cow::Borrowed(only), Value::String(text))] if *only == key => Some(text),
            _ => None,
        }
    }
}
