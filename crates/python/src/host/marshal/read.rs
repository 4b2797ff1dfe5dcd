//! Reads values in Python's `marshal` format, version 2.

use std::borrow::Cow;

use celeriac_protocol::{Map, Value, codec};

use super::error::MarshalError;
use super::{code, integer};

/// No report is nested deeper, and the stack is large enough for it.
const MAX_DEPTH: usize = 100;
/// A list gets memory for at most so many items before they are read.
const MAX_RESERVED: usize = 64;

/// Reads one value. Tuples and lists both become [`Value::List`]. Keys that are not text are converted as in JSON.
///
/// # Errors
/// When the bytes are not exactly one value of plain data.
pub fn loads(bytes: &[u8]) -> Result<Value, MarshalError> {
    let mut reader = Reader { rest: bytes };
    let value = reader.value(MAX_DEPTH)?;
    if reader.rest.is_empty() { Ok(value) } else { Err(MarshalError::Trailing) }
}

struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> Result<Value, MarshalError> {
        let kind = self.byte()?;
        self.value_of(kind, depth)
    }

    fn value_of(&mut self, kind: u8, depth: usize) -> Result<Value, MarshalError> {
        Ok(match kind {
            code::NONE => Value::Null,
            code::TRUE => Value::Bool(true),
            code::FALSE => Value::Bool(false),
            code::INT => Value::Int(self.int()?.into()),
            code::LONG => self.long()?,
            code::FLOAT => Value::Float(f64::from_le_bytes(self.array()?)),
            code::STR => Value::String(self.text()?),
            code::BYTES => Value::Bytes(self.counted()?.to_vec()),
            code::TUPLE | code::LIST => self.items(depth)?,
            code::DICT => self.dict(depth)?,
            code::FROZENSET => self.json().ok_or(MarshalError::Type(kind))?,
            other => return Err(MarshalError::Type(other)),
        })
    }

    fn items(&mut self, depth: usize) -> Result<Value, MarshalError> {
        let depth = depth.checked_sub(1).ok_or(MarshalError::Deep)?;
        let count = self.count()?;
        // Each item takes at least one byte, so a longer list has not arrived.
        if count > self.rest.len() {
            return Err(MarshalError::Short);
        }
        let mut items = Vec::with_capacity(count.min(MAX_RESERVED));
        for _ in 0..count {
            items.push(self.value(depth)?);
        }
        Ok(Value::List(items))
    }

    fn dict(&mut self, depth: usize) -> Result<Value, MarshalError> {
        let depth = depth.checked_sub(1).ok_or(MarshalError::Deep)?;
        let mut entries: Vec<(Cow<'static, str>, Value)> = Vec::new();
        loop {
            let kind = self.byte()?;
            if kind == code::END {
                return Ok(Value::Map(entries.into_iter().collect::<Map>()));
            }
            let key = key(self.value_of(kind, depth)?)?;
            entries.push((key, self.value(depth)?));
        }
    }

    /// Reads a value that marshal has no type for. Python sends a frozenset with one item: kombu's JSON, as bytes.
    fn json(&mut self) -> Option<Value> {
        if (self.count().ok()?, self.byte().ok()?) != (1, code::BYTES) {
            return None;
        }
        // `carry_json` takes the keys of the two outer levels for field names, and replaces lone surrogates in them.
        // Two lists around the value keep its keys intact.
        let nested = codec::carry_json(&[b"[[", self.counted().ok()?, b"]]"].concat()).ok()?;
        nested.as_list()?.first()?.as_list()?.first().cloned()
    }

    /// Text. A lone surrogate, which Python allows, becomes a replacement character.
    fn text(&mut self) -> Result<String, MarshalError> {
        let bytes = self.counted()?;
        Ok(str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes).into_owned(), str::to_owned))
    }

    /// Reads an integer of any size: a count of digits, which is negative for a negative number, and digits of 15 bits.
    fn long(&mut self) -> Result<Value, MarshalError> {
        let count = self.int()?;
        let size = count.unsigned_abs() as usize;
        if size > integer::MAX_DIGITS {
            return Err(MarshalError::Large);
        }
        let bytes = self.take(size * 2)?;
        let digits: Vec<u16> =
            bytes.as_chunks().0.iter().map(|pair| u16::from_le_bytes(*pair) & 0x7fff).collect();
        let negative = count < 0;
        let small =
            integer::to_u64(&digits).map(i128::from).map(|number| if negative { -number } else { number });
        match small.and_then(|number| i64::try_from(number).ok()) {
            Some(number) => Ok(Value::Int(number)),
            None => Ok(Value::BigInt(integer::to_decimal(negative, digits))),
        }
    }

    fn counted(&mut self) -> Result<&'a [u8], MarshalError> {
        let count = self.count()?;
        self.take(count)
    }

    fn count(&mut self) -> Result<usize, MarshalError> {
        usize::try_from(self.int()?).map_err(|_| MarshalError::Large)
    }

    fn int(&mut self) -> Result<i32, MarshalError> {
        self.array().map(i32::from_le_bytes)
    }

    fn byte(&mut self) -> Result<u8, MarshalError> {
        self.array().map(|[byte]| byte)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], MarshalError> {
        let (head, rest) = self.rest.split_first_chunk().ok_or(MarshalError::Short)?;
        self.rest = rest;
        Ok(*head)
    }

    fn take(&mut self, size: usize) -> Result<&'a [u8], MarshalError> {
        let (head, rest) = self.rest.split_at_checked(size).ok_or(MarshalError::Short)?;
        self.rest = rest;
        Ok(head)
    }
}

fn key(value: Value) -> Result<Cow<'static, str>, MarshalError> {
    Ok(match value {
        Value::String(text) => Map::key(&text),
        Value::Null => "null".into(),
        Value::Bool(flag) => if flag { "true" } else { "false" }.into(),
        Value::Int(number) => number.to_string().into(),
        Value::BigInt(digits) => digits.into(),
        Value::Float(number) => number.to_string().into(),
        Value::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned().into(),
        _ => return Err(MarshalError::Key),
    })
}
