//! Splits valid JSON into *parts*, the texts of its items and dict values, without decoding them. A `depth` is the
//! number of lists and dicts around the text.

use std::borrow::Cow;
use std::iter::from_fn;

use super::{FIELD_LEVELS, Reader};
use crate::Value;
use crate::codec::json::envelope::SeenKeys;
use crate::codec::{DecodeError, Foreign};

/// Decodes a part. As with [`Foreign::Keep`] for a whole document, what only Python can hold stays JSON text.
pub(crate) fn read_at(text: &str, depth: usize, max_depth: usize) -> Result<Value, DecodeError> {
    reader(text, max_depth).value(depth)
}

/// The items of a list.
pub(crate) fn items(text: &str) -> Option<impl Iterator<Item = &str>> {
    let mut reader = reader(text.strip_prefix('[')?, 0);
    Some(from_fn(move || reader.part()))
}

/// The entries of a dict. A first pass over the keys gives `None` for two dicts that do not decode as dicts: kombu's
/// `{"__type__", "__value__"}` envelope, and one below the outer [`FIELD_LEVELS`] with a lone surrogate in a key.
pub(crate) fn entries(text: &str, depth: usize) -> Option<impl Iterator<Item = (Cow<'_, str>, &str)>> {
    let inner = text.strip_prefix('{')?;
    let (mut keys, mut seen) = (reader(inner, 0), SeenKeys::default());
    while let Some(key) = keys.next_key() {
        if keys.has_lost_surrogate && depth >= FIELD_LEVELS {
            return None;
        }
        seen.add(&key);
        keys.part()?;
    }
    let mut reader = reader(inner, 0);
    (!seen.is_envelope()).then(|| from_fn(move || Some((reader.next_key()?, reader.part()?))))
}

fn reader(text: &str, max_depth: usize) -> Reader<'_> {
    Reader {
        text,
        bytes: text.as_bytes(),
        at: 0,
        max_depth,
        foreign: Foreign::Keep,
        has_lost_surrogate: false,
    }
}

impl<'a> Reader<'a> {
    fn next_key(&mut self) -> Option<Cow<'a, str>> {
        self.peek().filter(|next| *next != b'}')?;
        self.key().ok()
    }

    /// Skips a value and the comma after it, and returns the value's text. `None` at the end of a list.
    fn part(&mut self) -> Option<&'a str> {
        self.peek().filter(|next| *next != b']')?;
        let start = self.at;
        self.skip(usize::MAX).ok()?;
        let part = self.text.get(start..self.at);
        self.take(b',');
        part
    }
}
