//! Writes values in Python's `marshal` format, version 2.

use celeriac_protocol::codec::{self, Serializer};
use celeriac_protocol::{Map, Value};

use super::error::MarshalError;
use super::{code, integer};

/// Writes one value. Dates, decimals and UUIDs, for which marshal has no type, are written as text.
pub fn dumps(value: &Value) -> Result<Vec<u8>, MarshalError> {
    let mut writer = Writer::new();
    writer.value(value);
    writer.finish()
}

/// Writes values part by part, from borrowed data. It can write tuples, which [`Value`] does not have.
///
/// After [`tuple`](Writer::tuple) and [`list`](Writer::list), the given number of values must follow; after
/// [`dict`](Writer::dict), alternating keys and values and then [`end`](Writer::end).
#[derive(Debug, Default)]
pub struct Writer {
    buffer: Vec<u8>,
    /// Whether a value has exceeded the format, so that `finish` fails.
    large: bool,
    has_json: bool,
}

impl Writer {
    pub fn new() -> Self {
        Writer::default()
    }

    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Writer { buffer: Vec::with_capacity(bytes), ..Writer::default() }
    }

    pub(crate) fn none(&mut self) -> &mut Self {
        self.code(code::NONE)
    }

    pub fn bool(&mut self, flag: bool) -> &mut Self {
        self.code(if flag { code::TRUE } else { code::FALSE })
    }

    pub fn int(&mut self, number: i64) -> &mut Self {
        match i32::try_from(number) {
            Ok(small) => self.code(code::INT).raw(&small.to_le_bytes()),
            Err(_) => self.long(number < 0, integer::of_u64(number.unsigned_abs())),
        }
    }

    /// An integer that may need all 64 bits.
    pub fn uint(&mut self, number: u64) -> &mut Self {
        match i64::try_from(number) {
            Ok(number) => self.int(number),
            Err(_) => self.long(false, integer::of_u64(number)),
        }
    }

    pub(crate) fn float(&mut self, number: f64) -> &mut Self {
        self.code(code::FLOAT).raw(&number.to_le_bytes())
    }

    pub fn str(&mut self, text: &str) -> &mut Self {
        self.counted(code::STR, text.len()).raw(text.as_bytes())
    }

    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        self.counted(code::BYTES, bytes.len()).raw(bytes)
    }

    pub fn tuple(&mut self, count: usize) -> &mut Self {
        self.counted(code::TUPLE, count)
    }

    pub(crate) fn texts(&mut self, texts: &[String]) -> &mut Self {
        texts.iter().fold(self.tuple(texts.len()), |writer, text| writer.str(text))
    }

    pub fn list(&mut self, count: usize) -> &mut Self {
        self.counted(code::LIST, count)
    }

    pub fn dict(&mut self) -> &mut Self {
        self.code(code::DICT)
    }

    pub fn end(&mut self) -> &mut Self {
        self.code(code::END)
    }

    pub fn value(&mut self, value: &Value) -> &mut Self {
        match value {
            Value::Null => self.none(),
            Value::Bool(flag) => self.bool(*flag),
            Value::Int(number) => self.int(*number),
            Value::BigInt(text) => self.big(text),
            Value::Float(number) => self.float(*number),
            Value::Bytes(bytes) => self.bytes(bytes),
            Value::List(items) => items.iter().fold(self.list(items.len()), Writer::value),
            Value::Map(map) => self.map(map),
            Value::String(text)
            | Value::DateTime(text)
            | Value::Date(text)
            | Value::Time(text)
            | Value::Decimal(text)
            | Value::Uuid(text) => self.str(text),
        }
    }

    pub(crate) fn map(&mut self, map: &Map) -> &mut Self {
        map.iter().fold(self.dict(), |writer, (key, value)| writer.str(key).value(value)).end()
    }

    /// A value that is marshalled already, see [`finish`](Writer::finish).
    pub(crate) fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.buffer.extend_from_slice(bytes);
        self
    }

    pub fn finish(self) -> Result<Vec<u8>, MarshalError> {
        if self.large { Err(MarshalError::Large) } else { Ok(self.buffer) }
    }

    /// Writes a value that has to reach the app with its types intact, such as a header. Each part that is not plain
    /// data, such as a date, is written as kombu's JSON inside a frozenset, which tells Python to decode it.
    pub(crate) fn carried(&mut self, value: &Value) -> &mut Self {
        match value {
            Value::Null
            | Value::Bool(_)
            | Value::Int(_)
            | Value::BigInt(_)
            | Value::Float(_)
            | Value::String(_) => self.value(value),
            Value::List(items) => items.iter().fold(self.list(items.len()), Writer::carried),
            // A verbatim map is no real dict: it wraps JSON text that only Python can represent.
            Value::Map(map) if value.as_verbatim().is_none() => self.carried_map(map),
            _ => {
                let json = codec::encode(value, Serializer::Json, None);
                self.has_json = true;
                self.large |= json.is_err();
                self.counted(code::FROZENSET, 1).bytes(&json.unwrap_or_default().data)
            }
        }
    }

    /// A dict of the app's values.
    pub(crate) fn carried_map(&mut self, map: &Map) -> &mut Self {
        map.iter().fold(self.dict(), |writer, (key, value)| writer.str(key).carried(value)).end()
    }

    /// A list whose length is not known yet. Returns the place for [`end_list`](Writer::end_list).
    pub(crate) fn begin_list(&mut self) -> usize {
        self.list(0).buffer.len()
    }

    /// Sets the length of that list.
    pub(crate) fn end_list(&mut self, place: usize, count: usize) -> &mut Self {
        let count = self.count(count);
        if let Some(length) = self.buffer.get_mut(..place).and_then(<[u8]>::last_chunk_mut) {
            *length = count;
        }
        self
    }

    /// Whether [`carried`](Writer::carried) has written any JSON, which Python has to decode.
    pub(crate) fn has_json(&self) -> bool {
        self.has_json
    }

    fn big(&mut self, text: &str) -> &mut Self {
        match integer::from_decimal(text) {
            Ok((negative, digits)) => self.long(negative, digits.into_iter()),
            Err(_) => {
                self.large = true;
                self
            }
        }
    }

    fn long(&mut self, negative: bool, digits: impl Iterator<Item = u16> + Clone) -> &mut Self {
        let count = digits.clone().count() as i32; // at most thousands
        self.code(code::LONG).raw(&if negative { -count } else { count }.to_le_bytes());
        digits.fold(self, |writer, digit| writer.raw(&digit.to_le_bytes()))
    }

    fn code(&mut self, code: u8) -> &mut Self {
        self.buffer.push(code);
        self
    }

    fn counted(&mut self, code: u8, count: usize) -> &mut Self {
        let [a, b, c, d] = self.count(count);
        self.raw(&[code, a, b, c, d])
    }

    fn count(&mut self, count: usize) -> [u8; 4] {
        let counted = i32::try_from(count);
        self.large |= counted.is_err();
        counted.unwrap_or_default().to_le_bytes()
    }
}
