use std::collections::HashMap;
use std::fmt;
use std::num::TryFromIntError;

use serde::de::{EnumAccess, Error, VariantAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use upstream::types::{ByteArray, DecimalValue, LongStr};

use crate::Prefixed;
use crate::short_string::ShortStr;

/// A value in a table or an array.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[allow(non_camel_case_types, reason = "the name of a variant is its tag on the wire")]
pub enum FieldValue {
    V,
    t(bool),
    b(i8),
    B(u8),
    s(i16),
    u(u16),
    I(i32),
    i(u32),
    l(i64),
    f(f32),
    d(f64),
    D(DecimalValue),
    T(u64),
    S(LongStr),
    x(ByteArray),
    A(FieldArray),
    F(FieldTable),
}

/// A dict.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FieldTable(HashMap<ShortStr, FieldValue>);

/// A list.
#[derive(Clone, Debug, PartialEq)]
pub struct FieldArray(Vec<FieldValue>);

struct Tagged;

impl<'de> Visitor<'de> for Tagged {
    type Value = FieldValue;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("a tag and a value")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, input: A) -> Result<FieldValue, A::Error> {
        let (tag, content) = input.variant::<char>()?;
        match tag {
            'V' => Ok(FieldValue::V),
            't' => content.newtype_variant().map(FieldValue::t),
            'b' => content.newtype_variant().map(FieldValue::b),
            'B' => content.newtype_variant().map(FieldValue::B),
            's' | 'U' => content.newtype_variant().map(FieldValue::s),
            'u' => content.newtype_variant().map(FieldValue::u),
            'I' => content.newtype_variant().map(FieldValue::I),
            'i' => content.newtype_variant().map(FieldValue::i),
            'l' | 'L' => content.newtype_variant().map(FieldValue::l),
            'f' => content.newtype_variant().map(FieldValue::f),
            'd' => content.newtype_variant().map(FieldValue::d),
            'D' => content.newtype_variant().map(FieldValue::D),
            'T' => content.newtype_variant().map(FieldValue::T),
            'F' => content.newtype_variant().map(FieldValue::F),
            'A' => {
                content.newtype_variant().map(|Prefixed::<u32, _>(_, items)| FieldValue::A(FieldArray(items)))
            }
            'S' | 'x' => {
                let Prefixed::<u32, &[u8]>(_, bytes) = content.newtype_variant()?;
                let field = match str::from_utf8(bytes) {
                    Ok(text) if tag == 'S' => text.try_into().map(FieldValue::S),
                    _ => bytes.to_vec().try_into().map(FieldValue::x),
                };
                field.map_err(Error::custom)
            }
            _ => Err(Error::custom(format_args!("unknown type of field {tag:?}"))),
        }
    }
}

impl<'de> Deserialize<'de> for FieldValue {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_enum("FieldValue", &[], Tagged)
    }
}

impl<'de> Deserialize<'de> for FieldTable {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        Prefixed::deserialize(input).map(|Prefixed::<u32, _>(_, entries)| FieldTable(entries))
    }
}

impl Serialize for FieldTable {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        write_prefixed(out, self.0.iter())
    }
}

impl Serialize for FieldArray {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        write_prefixed(out, self.0.iter().map(|item| ((), item)))
    }
}

/// The codec puts the number of bytes before a map of unknown size.
fn write_prefixed<S: Serializer>(
    out: S,
    mut entries: impl Iterator<Item = (impl Serialize, impl Serialize)>,
) -> Result<S::Ok, S::Error> {
    let mut map = out.serialize_map(None)?;
    entries.try_for_each(|(name, value)| map.serialize_entry(&name, &value))?;
    map.end()
}

impl FieldTable {
    pub fn new() -> Self {
        FieldTable::default()
    }

    pub fn get(&self, name: &ShortStr) -> Option<&FieldValue> {
        self.0.get(name)
    }

    pub fn insert(&mut self, name: ShortStr, value: FieldValue) -> Option<FieldValue> {
        self.0.insert(name, value)
    }

    pub fn remove(&mut self, name: &ShortStr) -> Option<FieldValue> {
        self.0.remove(name)
    }
}

impl AsRef<HashMap<ShortStr, FieldValue>> for FieldTable {
    fn as_ref(&self) -> &HashMap<ShortStr, FieldValue> {
        &self.0
    }
}

impl fmt::Display for FieldTable {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?}", self.0)
    }
}

impl TryFrom<Vec<FieldValue>> for FieldArray {
    type Error = TryFromIntError;

    fn try_from(items: Vec<FieldValue>) -> Result<Self, Self::Error> {
        u32::try_from(items.len()).map(|_| FieldArray(items))
    }
}

impl From<FieldArray> for Vec<FieldValue> {
    fn from(FieldArray(items): FieldArray) -> Self {
        items
    }
}

macro_rules! content {
    ($($tag:ident: $content:ty),*) => {$(
        impl From<$content> for FieldValue {
            fn from(content: $content) -> Self {
                FieldValue::$tag(content)
            }
        }

        impl TryFrom<FieldValue> for $content {
            type Error = crate::Error;

            fn try_from(field: FieldValue) -> crate::Result<Self> {
                let FieldValue::$tag(content) = field else { return Err(Error::custom("the field has another type")) };
                Ok(content)
            }
        }
    )*};
}

content!(t: bool, S: LongStr, F: FieldTable);
