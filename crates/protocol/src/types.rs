//! Python's types for which Rust has no exact type. With them, a Rust program sends and receives a real
//! `datetime`, `Decimal` or `bytes`.
//!
//! Each can be read from its own [`Value`](crate::Value) or from text. In other formats it is plain text or
//! bytes.
//!
//! Python receives the values of chrono, uuid and rust_decimal as `str`, and a `Vec<u8>` as a list. To send the type
//! instead, convert them, also in the fields of a struct:
//!
//! ```
//! use celeriac_protocol::types::{Bytes, DateTime, Decimal, Uuid};
//! use celeriac_protocol::{Value, to_value};
//!
//! let since = DateTime::from(chrono::DateTime::UNIX_EPOCH);
//! assert_eq!(to_value(&since)?, Value::DateTime("1970-01-01T00:00:00+00:00".to_owned()));
//!
//! let (id, price, scan) = (Uuid::from(uuid::Uuid::nil()), Decimal("1.50".to_owned()), Bytes::from(vec![0xFF]));
//! // The other way, parse the text.
//! assert_eq!(id.0.parse(), Ok(uuid::Uuid::nil()));
//! # Ok::<(), celeriac_protocol::ValueError>(())
//! ```
//!
//! JSON carries all of them. As in Python, YAML carries only `datetime`, `date` and `bytes`, and msgpack only `bytes`.

use std::fmt;

use serde::de::{self, Deserializer, Visitor};
use serde::ser::Serializer;
use serde::{Deserialize, Serialize};

use crate::time;

/// The newtype names by which [`to_value`](crate::to_value) and [`from_value`](crate::from_value) recognize
/// the types.
pub(crate) mod marker {
    pub(crate) const VALUE: &str = "$celeriac::Value";
    pub(crate) const VERBATIM: &str = "$celeriac::Verbatim";
    pub(crate) const BIG_INT: &str = "$celeriac::BigInt";
    pub(crate) const DATE_TIME: &str = "$celeriac::DateTime";
    pub(crate) const DATE: &str = "$celeriac::Date";
    pub(crate) const TIME: &str = "$celeriac::Time";
    pub(crate) const DECIMAL: &str = "$celeriac::Decimal";
    pub(crate) const UUID: &str = "$celeriac::Uuid";
}

macro_rules! text_type {
    ($(#[$doc:meta])* $name:ident, $marker:expr, $expected:literal) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, Hash)]
        pub struct $name(pub String);

        impl fmt::Display for $name {
            fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                out.write_str(&self.0)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_newtype_struct($marker, &self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_newtype_struct($marker, Text($expected)).map($name)
            }
        }
    };
}

text_type! {
    /// `datetime.datetime` in ISO 8601.
    DateTime, marker::DATE_TIME, "a datetime"
}
text_type! {
    /// `datetime.date` in ISO 8601.
    Date, marker::DATE, "a date"
}
text_type! {
    /// `datetime.time` in ISO 8601.
    Time, marker::TIME, "a time"
}
text_type! {
    /// `decimal.Decimal`, in the format of `str()`.
    Decimal, marker::DECIMAL, "a Decimal"
}
text_type! {
    /// `uuid.UUID` in hexadecimal.
    Uuid, marker::UUID, "a UUID"
}

/// Reads the text in a newtype.
struct Text(&'static str);

impl<'de> Visitor<'de> for Text {
    type Value = String;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(self.0)
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<String, D::Error> {
        deserializer.deserialize_str(self)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<String, E> {
        Ok(text.to_owned())
    }

    fn visit_string<E: de::Error>(self, text: String) -> Result<String, E> {
        Ok(text)
    }
}

impl From<chrono::DateTime<chrono::Utc>> for DateTime {
    fn from(moment: chrono::DateTime<chrono::Utc>) -> Self {
        DateTime(time::iso(moment))
    }
}

/// A time without an offset, which Python calls naive.
impl From<chrono::NaiveDateTime> for DateTime {
    fn from(moment: chrono::NaiveDateTime) -> Self {
        DateTime(time::iso_naive(moment))
    }
}

impl DateTime {
    /// The time in UTC. A time without an offset is UTC already. `None` when the text is not a valid time.
    pub fn to_utc(&self) -> Option<chrono::DateTime<chrono::Utc>> {
        time::parse(&self.0)
    }
}

impl From<chrono::NaiveDate> for Date {
    fn from(date: chrono::NaiveDate) -> Self {
        Date(date.to_string())
    }
}

impl From<chrono::NaiveTime> for Time {
    fn from(clock: chrono::NaiveTime) -> Self {
        Time(time::iso_clock(clock))
    }
}

/// Without hyphens, as kombu writes it, so that the text is the same when Python returns the value.
impl From<uuid::Uuid> for Uuid {
    fn from(id: uuid::Uuid) -> Self {
        Uuid(id.simple().to_string())
    }
}

/// `bytes`. For serde, a plain `Vec<u8>` is a list of numbers.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Bytes(pub Vec<u8>);

impl From<Vec<u8>> for Bytes {
    fn from(bytes: Vec<u8>) -> Self {
        Bytes(bytes)
    }
}

impl Serialize for Bytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Bytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Content;

        impl<'de> Visitor<'de> for Content {
            type Value = Vec<u8>;

            fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                out.write_str("bytes")
            }

            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
                Ok(bytes.to_vec())
            }

            fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<Vec<u8>, E> {
                Ok(bytes)
            }

            fn visit_str<E: de::Error>(self, text: &str) -> Result<Vec<u8>, E> {
                Ok(text.as_bytes().to_vec())
            }

            fn visit_seq<A: de::SeqAccess<'de>>(self, mut items: A) -> Result<Vec<u8>, A::Error> {
                let mut bytes = Vec::new();
                while let Some(byte) = items.next_element()? {
                    bytes.push(byte);
                }
                Ok(bytes)
            }
        }

        deserializer.deserialize_byte_buf(Content).map(Bytes)
    }
}
