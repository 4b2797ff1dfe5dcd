//! Splits msgpack into *parts*, the bytes of its items and dict values, without decoding them.

use std::borrow::Cow;
use std::iter::from_fn;

use rmp::Marker;
use rmp::decode::read_marker;

use super::{NAME, Reader, key_text};
use crate::Value;
use crate::codec::DecodeError;

/// Checks that this is one whole value, of any type and depth.
pub(crate) fn check(data: &[u8]) -> Result<(), DecodeError> {
    let part = Reader { rest: data, max_depth: 0 }.part().filter(|part| part.len() == data.len());
    part.map(drop).ok_or_else(|| DecodeError::malformed(NAME, "the data is not one value"))
}

/// Reads a part that is inside `depth` lists and dicts.
pub(crate) fn read_at(data: &[u8], depth: usize, max_depth: usize) -> Result<Value, DecodeError> {
    Reader { rest: data, max_depth }.value(depth)
}

/// The items of a list.
pub(crate) fn items(data: &[u8]) -> Option<impl Iterator<Item = &[u8]>> {
    let mut reader =
        open(data, |marker| matches!(marker, Marker::FixArray(_) | Marker::Array16 | Marker::Array32))?;
    Some(from_fn(move || reader.part()))
}

/// The entries of a dict. `None` for another type, or if a first pass finds a key that cannot become text.
pub(crate) fn entries<'a>(data: &'a [u8]) -> Option<impl Iterator<Item = (Cow<'a, str>, &'a [u8])>> {
    let start = || open(data, |marker| matches!(marker, Marker::FixMap(_) | Marker::Map16 | Marker::Map32));
    let (mut ahead, mut reader) = (start()?, start()?);
    while !ahead.rest.is_empty() {
        ahead.entry()?;
    }
    Some(from_fn(move || reader.entry()))
}

/// A reader at the first item of a list or dict, if `is_wanted` accepts its marker. It only skips, so needs no depth.
fn open(data: &[u8], is_wanted: fn(&Marker) -> bool) -> Option<Reader<'_>> {
    let mut reader = Reader { rest: data, max_depth: 0 };
    let marker = read_marker(&mut reader.rest).ok().filter(is_wanted)?;
    reader.length(marker).ok().map(|_| reader)
}

impl<'a> Reader<'a> {
    fn entry(&mut self) -> Option<(Cow<'a, str>, &'a [u8])> {
        let key = read_at(self.part()?, 0, 0).and_then(key_text).ok()?;
        Some((key, self.part()?))
    }

    /// Skips a value and returns its bytes. Instead of recursing, it counts the `values` that are still to skip.
    fn part(&mut self) -> Option<&'a [u8]> {
        use Marker::*;
        let (start, mut values) = (self.rest, 1_usize);
        while values > 0 {
            let marker = read_marker(&mut self.rest).ok()?;
            let mut length = |marker| self.length(marker).ok();
            // The size of the payload, and the number of nested values that follow.
            let (bytes, inner) = match marker {
                FixPos(_) | FixNeg(_) | Null | True | False => (0, 0),
                U8 | I8 => (1, 0),
                U16 | I16 | FixExt1 => (2, 0),
                U32 | I32 | F32 => (4, 0),
                U64 | I64 | F64 => (8, 0),
                FixStr(_) | Str8 | Str16 | Str32 | Bin8 | Bin16 | Bin32 => (length(marker)?, 0),
                FixArray(_) | Array16 | Array32 => (0, length(marker)?),
                FixMap(_) | Map16 | Map32 => (0, length(marker)?.checked_mul(2)?),
                // An extension has one more byte for its type.
                FixExt2 => (3, 0),
                FixExt4 => (5, 0),
                FixExt8 => (9, 0),
                FixExt16 => (17, 0),
                Ext8 => (length(Bin8)? + 1, 0),
                Ext16 => (length(Bin16)? + 1, 0),
                Ext32 => (length(Bin32)?.checked_add(1)?, 0),
                Reserved => return None,
            };
            self.rest = self.rest.get(bytes..)?;
            values = (values - 1).checked_add(inner)?;
        }
        start.get(..start.len() - self.rest.len())
    }
}
