//! Reads and writes field tables, AMQP's form of headers and arguments. Each value starts with a letter for its type.
//! py-amqp writes integers beyond 32 bits with the tag `L`, and any bytes as a string (`amqp/serialization.py`).

use std::iter::from_fn;

use bytes::BufMut;
use celeriac_broker::Error;
use celeriac_protocol::{Map, Value};

use super::frame::{Reader, put_long, put_short};
use super::typed;

/// Nested tables are cut off below this depth. py-amqp reaches Python's recursion limit before it.
const MAX_DEPTH: usize = 500;

/// Reads a table, up to the first field of an unknown type. An error for that field would end the connection each time
/// its message is delivered.
pub(crate) fn read_table(input: &mut Reader<'_>, depth: usize) -> Option<Map> {
    let mut entries = Reader(input.long()?);
    Some(from_fn(|| Some((Map::key(&entries.short()?), read(&mut entries, depth)?))).collect())
}

fn read(input: &mut Reader<'_>, depth: usize) -> Option<Value> {
    Some(match input.u8()? {
        b'V' => Value::Null,
        b't' => Value::Bool(input.u8()? != 0),
        b'b' => Value::Int(input.u8()?.cast_signed().into()),
        b'B' => Value::Int(input.u8()?.into()),
        b's' | b'U' => Value::Int(input.u16()?.cast_signed().into()),
        b'u' => Value::Int(input.u16()?.into()),
        b'I' => Value::Int(input.u32()?.cast_signed().into()),
        b'i' => Value::Int(input.u32()?.into()),
        b'l' | b'L' => Value::Int(input.u64()?.cast_signed()),
        b'f' => Value::Float(f32::from_bits(input.u32()?).into()),
        b'd' => Value::Float(f64::from_bits(input.u64()?)),
        b'D' => typed::read_decimal(input.u8()?.into(), input.u32()?.cast_signed()),
        b'T' => typed::read_time(input.u64()?),
        b'S' => String::from_utf8(input.long()?.to_vec())
            .map_or_else(|error| Value::Bytes(error.into_bytes()), Value::String),
        b'x' => Value::Bytes(input.long()?.to_vec()),
        b'A' | b'F' if depth >= MAX_DEPTH => input.long().map(|_| Value::Null)?,
        b'A' => {
            let mut items = Reader(input.long()?);
            Value::List(from_fn(|| read(&mut items, depth + 1)).collect())
        }
        b'F' => Value::Map(read_table(input, depth + 1)?),
        _ => return None,
    })
}

pub(crate) fn put_table<'a>(
    out: &mut Vec<u8>,
    mut entries: impl Iterator<Item = (&'a str, &'a Value)>,
    depth: usize,
) -> Result<(), Error> {
    after_size(out, |out| {
        entries.try_for_each(|(name, value)| {
            put_short(out, "a header's name", name).and_then(|()| put(out, value, depth))
        })
    })
}

/// Writes four bytes for a size, then what `write` adds, and then fills in the size of that.
fn after_size(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> Result<(), Error>) -> Result<(), Error> {
    out.put_u32(0);
    let start = out.len();
    write(out)?;
    let size = (out.len() - start) as u32;
    out[start - 4..start].copy_from_slice(&size.to_be_bytes());
    Ok(())
}

fn tagged(out: &mut Vec<u8>, tag: u8) -> &mut Vec<u8> {
    out.push(tag);
    out
}

fn put(out: &mut Vec<u8>, value: &Value, depth: usize) -> Result<(), Error> {
    if depth > MAX_DEPTH {
        return Err(Error::unfit("headers are nested too deeply"));
    }
    // Times and decimals get AMQP's own types if those hold them exactly. Otherwise they become strings below.
    if let Some(field) = typed::write(value) {
        out.extend(field);
        return Ok(());
    }
    match value {
        // A value that only Python has is kept as JSON text, and is sent as the nearest plain value.
        _ if value.as_verbatim().is_some() => put(out, &value.approximate(), depth)?,
        Value::Null => out.push(b'V'),
        Value::Bool(flag) => out.extend([b't', u8::from(*flag)]),
        Value::Int(number) => match i32::try_from(*number) {
            Ok(number) => tagged(out, b'I').put_i32(number),
            // Before version 5.4, py-amqp reads `l` as unsigned, so a negative number needs its tag `L`.
            Err(_) if *number < 0 => tagged(out, b'L').put_i64(*number),
            Err(_) => tagged(out, b'l').put_i64(*number),
        },
        Value::Float(number) => tagged(out, b'd').put_f64(*number),
        Value::Bytes(bytes) => put_long(tagged(out, b'x'), bytes),
        Value::List(items) => {
            after_size(tagged(out, b'A'), |out| items.iter().try_for_each(|item| put(out, item, depth + 1)))?;
        }
        Value::Map(map) => put_table(tagged(out, b'F'), map.iter(), depth + 1)?,
        Value::String(text)
        | Value::BigInt(text)
        | Value::DateTime(text)
        | Value::Date(text)
        | Value::Time(text)
        | Value::Decimal(text)
        | Value::Uuid(text) => put_long(tagged(out, b'S'), text.as_bytes()),
    }
    Ok(())
}
