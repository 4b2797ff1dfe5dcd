//! Reads JSON as Python writes it. `json.dumps` goes beyond the standard with NaN and the infinities,
//! integers of any size, floats that overflow to infinity, and lone surrogates. A strict parser refuses or rounds
//! these. [`Foreign`] says what becomes of a value that [`Value`] cannot hold: an error (`Refuse`, `Dict`), its JSON
//! text for passing on (`Keep`), or a stand-in for display (`Approximate`).

pub(crate) mod parts;
mod plain;
mod task;

use std::borrow::Cow;

pub use self::plain::{JsonToken, scan_plain_json};
pub(crate) use self::task::read_task;
use super::{NAME, envelope};
use crate::codec::{DecodeError, Foreign, integer};
use crate::{Map, Value};

/// With [`Foreign::Keep`], a dict stays JSON text if a key has a lone surrogate. The dicts of this many outer levels are
/// exempt, because Rust looks up their fields.
const FIELD_LEVELS: usize = 2;

/// Reads one value with at most `max_depth` levels.
pub(crate) fn read(data: &[u8], max_depth: usize, foreign: Foreign) -> Result<Value, DecodeError> {
    let mut reader = Reader::new(data, max_depth, foreign)?;
    let value = reader.value(0)?;
    reader.end().map(|()| value)
}

/// Checks that this is one value with at most `max_depth` levels. Returns the number of items of a list, and
/// 0 for everything else. `__type__` is not checked, because only the receiver may know the type.
pub(crate) fn check(data: &[u8], max_depth: usize) -> Result<usize, DecodeError> {
    let mut reader = Reader::new(data, max_depth, Foreign::Approximate)?;
    let items = reader.skip(max_depth)?;
    reader.end().map(|()| items)
}

/// The number of bytes before the closing quote, an escape or a control character.
fn plain(bytes: &[u8]) -> Option<usize> {
    let ends = |byte: u8| byte == b'"' || byte == b'\\' || byte < 0x20;
    let (words, rest) = bytes.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        // Tests eight bytes at once: `below` sets the high bit of each byte that is less than `limit`. The lowest such
        // bit marks the first match, since a borrow of the subtraction only affects later bytes.
        const ONES: u64 = u64::MAX / 0xFF;
        let word = u64::from_le_bytes(*word);
        let below = |word: u64, limit: u64| word.wrapping_sub(ONES * limit) & !word;
        let is = |byte: u8| below(word ^ (ONES * u64::from(byte)), 1);
        let found = (below(word, 0x20) | is(b'"') | is(b'\\')) & (ONES << 7);
        if found != 0 {
            return Some(index * 8 + found.trailing_zeros() as usize / 8);
        }
    }
    rest.iter().position(|&byte| ends(byte)).map(|at| words.len() * 8 + at)
}

struct Reader<'a> {
    text: &'a str,
    bytes: &'a [u8],
    at: usize,
    max_depth: usize,
    foreign: Foreign,
    /// Whether a lone surrogate in the last string became U+FFFD under [`Foreign::Keep`], which then keeps the JSON.
    has_lost_surrogate: bool,
}

impl<'a> Reader<'a> {
    fn new(bytes: &'a [u8], max_depth: usize, foreign: Foreign) -> Result<Self, DecodeError> {
        let text = std::str::from_utf8(bytes).map_err(|error| DecodeError::malformed(NAME, error))?;
        Ok(Reader { text, bytes, at: 0, max_depth, foreign, has_lost_surrogate: false })
    }

    fn end(&mut self) -> Result<(), DecodeError> {
        self.peek().map_or(Ok(()), |_| Err(self.expected("the end")))
    }

    fn value(&mut self, depth: usize) -> Result<Value, DecodeError> {
        let (next, start) = (self.peek(), self.at);
        match next {
            Some(b'"') => {
                let text = self.string()?;
                Ok(if self.has_lost_surrogate { self.as_text(start) } else { text.into_owned().into() })
            }
            Some(b'[' | b'{') if depth == self.max_depth => match self.foreign {
                Foreign::Refuse | Foreign::Dict => Err(DecodeError::TooDeep { limit: depth }),
                _ => self.skip(usize::MAX).map(|_| self.as_text(start)),
            },
            Some(b'[') => self.list(depth + 1),
            Some(b'{') => self.map(depth + 1),
            Some(b'-') if self.rest().starts_with(b"-I") => {
                self.constant("-Infinity", Value::Float(f64::NEG_INFINITY))
            }
            Some(b'-' | b'0'..=b'9') => self.number(),
            Some(b'n') => self.constant("null", Value::Null),
            Some(b't') => self.constant("true", Value::Bool(true)),
            Some(b'f') => self.constant("false", Value::Bool(false)),
            Some(b'N') => self.constant("NaN", Value::Float(f64::NAN)),
            Some(b'I') => self.constant("Infinity", Value::Float(f64::INFINITY)),
            _ => Err(self.expected("a value")),
        }
    }

    /// The JSON from `start` up to here, in place of its value.
    fn as_text(&self, start: usize) -> Value {
        let json = &self.text[start..self.at];
        if self.foreign == Foreign::Keep { Value::verbatim(json) } else { json.into() }
    }

    /// Checks and skips one value. Returns the number of items of a list, and 0 for everything else.
    fn skip(&mut self, max_depth: usize) -> Result<usize, DecodeError> {
        // The closing bracket of each open list and dict. There is no recursion, since the stack may be small.
        let mut open = Vec::new();
        let mut items = 0;
        loop {
            let (next, mut has_item) = (self.peek(), false);
            if let Some(bracket @ (b'[' | b'{')) = next {
                if open.len() == max_depth {
                    return Err(DecodeError::TooDeep { limit: max_depth });
                }
                let close = if bracket == b'[' { b']' } else { b'}' };
                self.at += 1;
                open.push(close);
                has_item = self.peek() != Some(close);
            } else if next == Some(b'"') {
                self.scan_string::<false>()?;
            } else {
                self.value(0)?;
            }
            while !has_item {
                match open.last().copied() {
                    None => return Ok(items),
                    Some(close) if self.take(close) => drop(open.pop()),
                    Some(_) if self.take(b',') => has_item = true,
                    Some(_) => return Err(self.expected("',' or an end")),
                }
            }
            if open.last() == Some(&b'}') {
                self.key()?;
            }
            // Only the items of the outermost list count.
            items += usize::from(open == *b"]");
        }
    }

    fn list(&mut self, depth: usize) -> Result<Value, DecodeError> {
        let mut items = Vec::new();
        self.at += 1;
        if self.take(b']') {
            return Ok(Value::List(items));
        }
        loop {
            items.push(self.value(depth)?);
            if self.take(b']') {
                return Ok(Value::List(items));
            }
            if !self.take(b',') {
                return Err(self.expected("',' or ']'"));
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<Value, DecodeError> {
        let (start, mut entries, mut keeps_text) = (self.at, Vec::new(), false);
        self.at += 1;
        if self.take(b'}') {
            return Ok(Value::Map(Map::new()));
        }
        loop {
            let key = match self.key()? {
                Cow::Borrowed(key) => Map::key(key),
                Cow::Owned(key) => Cow::Owned(key),
            };
            keeps_text |= self.has_lost_surrogate && depth > FIELD_LEVELS;
            entries.push((key, self.value(depth)?));
            if self.take(b'}') {
                return if keeps_text {
                    Ok(self.as_text(start))
                } else {
                    self.open(Map::from_entries(entries), start)
                };
            }
            if !self.take(b',') {
                return Err(self.expected("',' or '}'"));
            }
        }
    }

    /// Converts a dict that is kombu's envelope (`__type__` and `__value__`) to the value in it. `foreign` decides
    /// about an unknown type. The JSON of the dict begins at `start`.
    fn open(&self, map: Map, start: usize) -> Result<Value, DecodeError> {
        match self.foreign {
            _ if !envelope::is_envelope(&map) => Ok(map.into()),
            Foreign::Refuse => envelope::open(map).map_err(|reason| self.malformed(reason)),
            Foreign::Keep => Ok(envelope::open(map).unwrap_or_else(|_| self.as_text(start))),
            Foreign::Approximate | Foreign::Dict => Ok(envelope::open(map.clone()).unwrap_or(map.into())),
        }
    }

    /// Reads a key and the colon after it.
    #[inline]
    fn key(&mut self) -> Result<Cow<'a, str>, DecodeError> {
        if self.peek() != Some(b'"') {
            return Err(self.expected("a key in double quotes"));
        }
        let key = self.string()?;
        if self.take(b':') { Ok(key) } else { Err(self.expected("':'")) }
    }

    fn constant(&mut self, name: &str, value: Value) -> Result<Value, DecodeError> {
        if !self.rest().starts_with(name.as_bytes()) {
            return Err(self.expected("a value"));
        }
        self.at += name.len();
        Ok(value)
    }

    /// Reads the longest `-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?`. Without the last two parts it is
    /// an integer.
    fn number(&mut self) -> Result<Value, DecodeError> {
        let start = self.at;
        let mut end = start + usize::from(self.bytes[start] == b'-');
        let digits = |from: usize| self.bytes[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        match self.bytes.get(end) {
            Some(b'0') => end += 1,
            Some(b'1'..=b'9') => end += digits(end),
            _ => return Err(self.expected("a value")),
        }
        let whole = end;
        if self.bytes.get(end) == Some(&b'.') {
            let fraction = digits(end + 1);
            end += if fraction > 0 { 1 + fraction } else { 0 };
        }
        if let Some(b'e' | b'E') = self.bytes.get(end) {
            let sign = usize::from(matches!(self.bytes.get(end + 1), Some(b'-' | b'+')));
            let exponent = digits((end + 1 + sign).min(self.bytes.len()));
            end += if exponent > 0 { 1 + sign + exponent } else { 0 };
        }
        let number = &self.text[start..end];
        let value = if end == whole {
            integer::parse(number)
        } else {
            number.parse().map(Value::Float).or(Err("invalid float"))
        };
        if let (Err(reason), Foreign::Refuse | Foreign::Dict) = (&value, self.foreign) {
            return Err(self.malformed(reason));
        }
        self.at = end;
        Ok(value.unwrap_or_else(|_| self.as_text(start)))
    }

    /// Reads a string; the next byte is its opening quote. The text is borrowed if it has no escapes.
    fn string(&mut self) -> Result<Cow<'a, str>, DecodeError> {
        self.scan_string::<true>()
    }

    /// Reads a string, or only checks and skips it if `KEEP` is false. The result is then meaningless.
    fn scan_string<const KEEP: bool>(&mut self) -> Result<Cow<'a, str>, DecodeError> {
        self.at += 1;
        self.has_lost_surrogate = false;
        let mut owned = String::new();
        loop {
            let Some(plain) = plain(self.rest()) else {
                self.at = self.bytes.len();
                return Err(self.expected("'\"'"));
            };
            let text: &'a str = &self.text[self.at..self.at + plain];
            self.at += plain + 1;
            match self.bytes[self.at - 1] {
                b'"' if owned.is_empty() => return Ok(Cow::Borrowed(text)),
                b'"' => {
                    owned.push_str(text);
                    return Ok(Cow::Owned(owned));
                }
                b'\\' if !KEEP => _ = self.escape()?,
                b'\\' => {
                    owned.push_str(text);
                    owned.push(self.escape()?);
                }
                _ => return Err(self.malformed("control characters in a string must be escaped")),
            }
        }
    }

    /// Reads an escape, after its backslash.
    fn escape(&mut self) -> Result<char, DecodeError> {
        let Some(&byte) = self.bytes.get(self.at) else { return Err(self.expected("an escape")) };
        self.at += 1;
        Ok(match byte {
            b'"' | b'\\' | b'/' => char::from(byte),
            b'b' => '\u{8}',
            b'f' => '\u{c}',
            b'n' => '\n',
            b'r' => '\r',
            b't' => '\t',
            b'u' => {
                let unit = self.hex(self.at).ok_or_else(|| self.expected("four hexadecimal digits"))?;
                self.at += 4;
                // A high surrogate and a low one in the next escape form one character, as in UTF-16.
                let low = if (0xD800..0xDC00).contains(&unit) && self.rest().starts_with(b"\\u") {
                    self.hex(self.at + 2).filter(|low| (0xDC00..0xE000).contains(low))
                } else {
                    None
                };
                let code = match low {
                    Some(low) => {
                        self.at += 6;
                        0x10000 + ((unit - 0xD800) << 10) + (low - 0xDC00)
                    }
                    None => unit,
                };
                // Python allows lone surrogates in text, Rust does not.
                let character = char::from_u32(code);
                self.has_lost_surrogate |= character.is_none() && self.foreign == Foreign::Keep;
                character.unwrap_or(char::REPLACEMENT_CHARACTER)
            }
            _ => return Err(self.malformed("invalid escape")),
        })
    }

    fn hex(&self, at: usize) -> Option<u32> {
        let digits = self.bytes.get(at..at + 4)?;
        digits.iter().try_fold(0, |code, &digit| Some(code << 4 | char::from(digit).to_digit(16)?))
    }

    fn rest(&self) -> &'a [u8] {
        &self.bytes[self.at..]
    }

    /// Skips white space. Returns the next byte without reading it.
    fn peek(&mut self) -> Option<u8> {
        loop {
            match self.bytes.get(self.at) {
                Some(b' ' | b'\n' | b'\r' | b'\t') => self.at += 1,
                byte => return byte.copied(),
            }
        }
    }

    /// Skips white space, and reads the next byte if it is this one.
    fn take(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.at += usize::from(found);
        found
    }

    fn expected(&self, what: &str) -> DecodeError {
        self.malformed(format_args!("expected {what}"))
    }

    fn malformed(&self, reason: impl std::fmt::Display) -> DecodeError {
        DecodeError::malformed(NAME, format_args!("{reason} at byte {}", self.at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_text_ends_at_the_first_byte_that_is_special() {
        for length in 0..20 {
            for filler in [b' ', b'#', b'a', 0x7F, 0xA2, 0xFF] {
                assert_eq!(plain(&vec![filler; length]), None);
                for (at, byte) in (0..length).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
                    let mut text = vec![filler; length];
                    text[at] = byte;
                    let ends = byte < b' ' || byte == b'"' || byte == b'\\';
                    assert_eq!(plain(&text), ends.then_some(at), "{text:?}");
                    text[length - 1] = b'"';
                    assert_eq!(plain(&text), Some(if ends { at } else { length - 1 }), "{text:?}");
                }
            }
        }
    }
}
