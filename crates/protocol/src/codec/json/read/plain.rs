//! Passes JSON to a callback token by token, without building values. The messenger converts task bodies with it.

use std::borrow::Cow;

use super::Reader;
use crate::Value;
use crate::codec::Foreign;
use crate::codec::json::envelope::SeenKeys;

/// A part of a JSON document. The keys and values of a dict alternate.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum JsonToken<'a> {
    /// A string or a key.
    Text(&'a str),
    /// A number, a boolean or `null`.
    Scalar(&'a Value),
    /// The start of a list.
    List,
    /// The end of a list, with the number of its items.
    ListEnd(usize),
    /// The start of a dict.
    Dict,
    /// The end of a dict.
    DictEnd,
}

/// Passes on the tokens of plain JSON, and returns the number of items of a list, or 0 for everything else.
///
/// Stops with `None` at invalid JSON, beyond `max_depth`, and at anything that only Python decodes correctly: kombu's
/// `{"__type__", "__value__"}` envelope, an integer of more than 4300 digits, and U+FFFD, which the reader puts in
/// place of a lone surrogate.
pub fn scan_plain_json(data: &[u8], max_depth: usize, sink: &mut dyn FnMut(JsonToken<'_>)) -> Option<usize> {
    let mut reader =
        Reader::new(data, max_depth, Foreign::Refuse).ok().filter(|reader| is_lossless(reader.text))?;
    let items = reader.scan(0, sink)?;
    reader.end().ok().map(|()| items)
}

/// Whether the text lacks U+FFFD, which may stand for a lone surrogate.
fn is_lossless(text: &str) -> bool {
    text.is_ascii() || !text.contains(char::REPLACEMENT_CHARACTER)
}

impl Reader<'_> {
    fn scan(&mut self, depth: usize, sink: &mut dyn FnMut(JsonToken<'_>)) -> Option<usize> {
        match self.peek()? {
            b'[' | b'{' if depth == self.max_depth => return None,
            b'[' => return self.scan_list(depth + 1, sink),
            b'{' => self.scan_dict(depth + 1, sink)?,
            b'"' => sink(JsonToken::Text(&lossless(self.string().ok()?)?)),
            _ => sink(JsonToken::Scalar(&self.value(depth).ok()?)),
        }
        Some(0)
    }

    fn scan_list(&mut self, depth: usize, sink: &mut dyn FnMut(JsonToken<'_>)) -> Option<usize> {
        self.at += 1;
        sink(JsonToken::List);
        let mut items = 0;
        while self.has_item(b']', items == 0)? {
            self.scan(depth, sink)?;
            items += 1;
        }
        sink(JsonToken::ListEnd(items));
        Some(items)
    }

    fn scan_dict(&mut self, depth: usize, sink: &mut dyn FnMut(JsonToken<'_>)) -> Option<()> {
        self.at += 1;
        sink(JsonToken::Dict);
        let (mut seen, mut is_first) = (SeenKeys::default(), true);
        while self.has_item(b'}', is_first)? {
            is_first = false;
            let key = lossless(self.key().ok()?)?;
            seen.add(&key);
            sink(JsonToken::Text(&key));
            self.scan(depth, sink)?;
        }
        sink(JsonToken::DictEnd);
        (!seen.is_envelope()).then_some(())
    }

    /// Reads the closing bracket, or else the comma that precedes all items but the first. Returns whether an item
    /// follows, or `None` if the comma is missing.
    fn has_item(&mut self, close: u8, is_first: bool) -> Option<bool> {
        if self.take(close) { Some(false) } else { (is_first || self.take(b',')).then_some(true) }
    }
}

/// The text, if it is lossless. Borrowed text has no escapes, so the check of the whole document covers it.
fn lossless(text: Cow<'_, str>) -> Option<Cow<'_, str>> {
    (matches!(text, Cow::Borrowed(_)) || is_lossless(&text)).then_some(text)
}
