//! Reads Rust types from a [`Value`]: it is serde's `Deserializer`.
//!
//! serde has no dates, decimals or big integers. A type that wants one asks for a newtype with a [`marker`] as its name.
//! A *verbatim* value is JSON that a decoder has kept as text, since only Python can hold it. It is parsed when a Rust
//! type asks for it. kombu's *envelope*, `{"__type__": ..., "__value__": ...}`, carries a type that JSON lacks.

mod any;
mod envelope_key;

use std::borrow::Cow;

use serde::de::value::{MapDeserializer, SeqDeserializer};
use serde::de::{
    self, Deserialize, DeserializeOwned, DeserializeSeed, EnumAccess, Error, IntoDeserializer, Unexpected,
    VariantAccess, Visitor,
};
use serde::forward_to_deserialize_any;

use self::envelope_key::EnvelopeKey;
use crate::codec::json::envelope;
use crate::codec::{DecodeError, Foreign, json};
use crate::types::marker;
use crate::{Value, ValueError};

/// How many levels of nesting a verbatim value may have when it is parsed.
const FOREIGN_DEPTH: usize = 32;

/// Converts a [`Value`] to a Rust type.
///
/// Enums have the format of `serde_json`. Dates, `Decimal` and `UUID` can also be read as text.
///
/// # Errors
/// When the value does not fit the type.
pub fn from_value<T: DeserializeOwned>(value: Value) -> Result<T, ValueError> {
    T::deserialize(value)
}

/// Methods that also read a big integer if it fits the type. For a date or the like, errors name that type, not `str`.
macro_rules! numbers {
    ($($method:ident $visit:ident $type:ty,)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
            match &self {
                Value::BigInt(digits) => match digits.parse::<$type>() {
                    Ok(number) => visitor.$visit(number),
                    Err(_) => self.deserialize_any(visitor),
                },
                Value::Decimal(_) | Value::DateTime(_) | Value::Date(_) | Value::Time(_) | Value::Uuid(_) => {
                    let found = Unexpected::Other(self.type_name());
                    let error = ValueError::invalid_type(found, &visitor);
                    self.deserialize_any(visitor).map_err(|_| error)
                }
                _ => self.deserialize_any(visitor),
            }
        })*
    };
}

impl<'de> de::Deserializer<'de> for Value {
    type Error = ValueError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self {
            Value::Null => visitor.visit_unit(),
            Value::Bool(flag) => visitor.visit_bool(flag),
            Value::Int(number) => visitor.visit_i64(number),
            Value::BigInt(digits) => big_int(&digits, visitor),
            Value::Float(number) => visitor.visit_f64(number),
            Value::Bytes(bytes) => visitor.visit_byte_buf(bytes),
            Value::List(items) => {
                let mut items = SeqDeserializer::new(items.into_iter());
                let value = visitor.visit_seq(&mut items)?;
                items.end()?;
                Ok(value)
            }
            Value::Map(map) => {
                if let Some(json) = map.as_verbatim() {
                    return read_foreign(json, Foreign::Dict)?.deserialize_any(visitor);
                }
                let mut entries = MapDeserializer::new(map.into_iter().map(|(key, value)| (Key(key), value)));
                let value = visitor.visit_map(&mut entries)?;
                entries.end()?;
                Ok(value)
            }
            Value::String(text)
            | Value::DateTime(text)
            | Value::Date(text)
            | Value::Time(text)
            | Value::Decimal(text)
            | Value::Uuid(text) => visitor.visit_string(text),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        visitor.visit_unit()
    }

    numbers! {
        deserialize_i32 visit_i32 i32,
        deserialize_i64 visit_i64 i64,
        deserialize_u32 visit_u32 u32,
        deserialize_u64 visit_u64 u64,
        deserialize_i128 visit_i128 i128,
        deserialize_u128 visit_u128 u128,
        deserialize_f32 visit_f64 f64,
        deserialize_f64 visit_f64 f64,
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self {
            Value::Null => visitor.visit_none(),
            value => visitor.visit_some(value),
        }
    }

    /// For serde, `Vec<u8>` is a sequence.
    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self {
            Value::Bytes(bytes) => visitor.visit_seq(SeqDeserializer::new(bytes.into_iter())),
            value => value.deserialize_any(visitor),
        }
    }

    /// A [`Value`] (`marker::VALUE`) gets each type that serde lacks as an enum variant with the marker's name. A
    /// newtype for a date or the like gets the text, and refuses a value of another such type.
    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        if let Some(json) = self.as_verbatim().filter(|_| name == marker::VALUE) {
            return visitor.visit_enum(Variant::marked(marker::VERBATIM, json.to_owned()));
        }
        let found = self.type_name();
        let (kind, text) = match self {
            Value::BigInt(text) => (marker::BIG_INT, text),
            Value::DateTime(text) => (marker::DATE_TIME, text),
            Value::Date(text) => (marker::DATE, text),
            Value::Time(text) => (marker::TIME, text),
            Value::Decimal(text) => (marker::DECIMAL, text),
            Value::Uuid(text) => (marker::UUID, text),
            value if name == marker::VALUE => return value.deserialize_any(visitor),
            value => return visitor.visit_newtype_struct(value),
        };
        match name {
            marker::VALUE => visitor.visit_enum(Variant::marked(kind, text)),
            marker::DATE_TIME | marker::DATE | marker::TIME | marker::DECIMAL | marker::UUID
                if name != kind =>
            {
                Err(ValueError::invalid_type(Unexpected::Other(found), &visitor))
            }
            _ => visitor.visit_newtype_struct(Value::String(text)),
        }
    }

    /// A struct with a field `__type__` or `__value__` can read an envelope, which is rebuilt for a date or the like.
    /// For any other struct an envelope is an error, because a struct of optional fields would read it as empty.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        let expects_envelope =
            || fields.iter().any(|field| [envelope::TYPE, envelope::CONTENT].contains(field));
        let value = match (&self, self.as_verbatim()) {
            (_, Some(json)) if !expects_envelope() => read_foreign(json, Foreign::Refuse)?,
            (Value::Map(map), _) if envelope::is_envelope(map) && !expects_envelope() => {
                return Err(ValueError::custom(format_args!("unsupported __type__ for the struct {name}")));
            }
            (Value::Map(_), _) => self,
            _ => envelope::of(&self).filter(|_| expects_envelope()).unwrap_or(self),
        };
        value.deserialize_any(visitor)
    }

    /// A struct with a flattened field asks for a map too. [`EnvelopeKey`] keeps it from reading an envelope as empty.
    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        let value = match self.as_verbatim() {
            Some(json) => read_foreign(json, Foreign::Dict)?,
            None => self,
        };
        match value {
            Value::Map(map) if envelope::is_envelope(&map) => {
                let entries = map.into_iter().map(|(key, value)| (EnvelopeKey(key), value));
                visitor.visit_map(MapDeserializer::new(entries))
            }
            value => value.deserialize_any(visitor),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        match self {
            Value::String(variant) => visitor.visit_enum(variant.into_deserializer()),
            Value::Map(map) if map.len() == 1 => match map.into_iter().next() {
                Some((variant, content)) => visitor.visit_enum(Variant { variant, content }),
                None => Err(ValueError::custom("an empty dict is not an enum variant")),
            },
            value => {
                let found = Unexpected::Other(value.type_name());
                Err(ValueError::invalid_type(found, &"str or a dict with a single key"))
            }
        }
    }

    forward_to_deserialize_any! {
        bool i8 i16 u8 u16 char str string bytes byte_buf unit unit_struct tuple tuple_struct
        identifier
    }
}

/// Parses a verbatim value. An envelope of an unknown type is an error with `Foreign::Refuse`, and a dict with `Dict`.
fn read_foreign(json: &str, foreign: Foreign) -> Result<Value, ValueError> {
    let value = json::read(json.as_bytes(), FOREIGN_DEPTH, foreign).map_err(|error| match error {
        DecodeError::TooDeep { .. } => {
            ValueError::custom(format_args!("{error} beyond the limit, which is 128 by default"))
        }
        error => ValueError::custom(error),
    })?;
    // `\ud` starts a surrogate, but Python writes an emoji as a valid pair of them. Only a lone one yields U+FFFD.
    if json.contains("\\ud") && format!("{value:?}").contains(char::REPLACEMENT_CHARACTER) {
        tracing::warn!("A lone surrogate becomes U+FFFD in a String; a celeriac::Value keeps such text");
    }
    Ok(value)
}

fn big_int<'de, V: Visitor<'de>>(digits: &str, visitor: V) -> Result<V::Value, ValueError> {
    if let Ok(number) = digits.parse::<u64>() {
        return visitor.visit_u64(number);
    }
    match digits.parse::<i128>() {
        Ok(number) => visitor.visit_i128(number),
        Err(_) => Err(ValueError::invalid_type(Unexpected::Other("int of more than 128 bits"), &visitor)),
    }
}

impl<'de> IntoDeserializer<'de, ValueError> for Value {
    type Deserializer = Value;

    fn into_deserializer(self) -> Value {
        self
    }
}

/// A key of a dict: text, from which numbers and booleans can be read.
struct Key(Cow<'static, str>);

impl<'de> IntoDeserializer<'de, ValueError> for Key {
    type Deserializer = Key;

    fn into_deserializer(self) -> Key {
        self
    }
}

macro_rules! key_numbers {
    ($($method:ident $visit:ident $type:ty,)*) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
            match self.0.parse::<$type>() {
                Ok(content) => visitor.$visit(content),
                Err(_) => self.deserialize_any(visitor),
            }
        })*
    };
}

impl<'de> de::Deserializer<'de> for Key {
    type Error = ValueError;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        match self.0 {
            Cow::Borrowed(text) => visitor.visit_borrowed_str(text),
            Cow::Owned(text) => visitor.visit_string(text),
        }
    }

    key_numbers! {
        deserialize_bool visit_bool bool,
        deserialize_i8 visit_i8 i8,
        deserialize_i16 visit_i16 i16,
        deserialize_i32 visit_i32 i32,
        deserialize_i64 visit_i64 i64,
        deserialize_i128 visit_i128 i128,
        deserialize_u8 visit_u8 u8,
        deserialize_u16 visit_u16 u16,
        deserialize_u32 visit_u32 u32,
        deserialize_u64 visit_u64 u64,
        deserialize_u128 visit_u128 u128,
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, ValueError> {
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _name: &'static str,
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        _variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        visitor.visit_enum(self.0.into_deserializer())
    }

    forward_to_deserialize_any! {
        f32 f64 char str string bytes byte_buf unit unit_struct seq tuple tuple_struct map struct identifier
        ignored_any
    }
}

/// `{"Variant": content}`.
struct Variant {
    variant: Cow<'static, str>,
    content: Value,
}

impl Variant {
    /// A value of a type that serde does not have, as `any::AnyValue` reads it.
    fn marked(marker: &'static str, text: String) -> Self {
        Variant { variant: Cow::Borrowed(marker), content: Value::String(text) }
    }
}

impl<'de> EnumAccess<'de> for Variant {
    type Error = ValueError;
    type Variant = Content;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Content), ValueError> {
        Ok((seed.deserialize(Key(self.variant))?, Content(self.content)))
    }
}

struct Content(Value);

impl<'de> VariantAccess<'de> for Content {
    type Error = ValueError;

    fn unit_variant(self) -> Result<(), ValueError> {
        <()>::deserialize(self.0)
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, ValueError> {
        seed.deserialize(self.0)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _length: usize, visitor: V) -> Result<V::Value, ValueError> {
        match self.0 {
            list @ Value::List(_) => de::Deserializer::deserialize_any(list, visitor),
            value => Err(ValueError::invalid_type(Unexpected::Other(value.type_name()), &visitor)),
        }
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        _fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, ValueError> {
        de::Deserializer::deserialize_any(self.0, visitor)
    }
}
