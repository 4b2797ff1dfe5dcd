//! A *part*: a value inside the body of a message, which can be inspected without decoding the whole body.

use std::borrow::Cow;

use crate::Value;
use crate::codec::{DecodeError, json, msgpack};

/// A value that may still be encoded. Each call that looks at its items scans the encoded bytes again.
#[derive(Debug, Clone, Copy)]
pub struct Part<'a> {
    pub(super) content: Content<'a>,
    /// The number of lists and dicts around it.
    pub(super) depth: usize,
    pub(super) max_depth: usize,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Content<'a> {
    Decoded(&'a Value),
    Json(&'a str),
    Msgpack(&'a [u8]),
}

type Each<'a, T> = Box<dyn Iterator<Item = T> + 'a>;

impl<'a> From<&'a Value> for Part<'a> {
    fn from(value: &'a Value) -> Self {
        Part { content: Content::Decoded(value), depth: 0, max_depth: usize::MAX }
    }
}

impl<'a> Part<'a> {
    /// The items of a list.
    pub fn items(self) -> Option<Each<'a, Self>> {
        let inner = self.inner()?;
        Some(match self.content {
            Content::Decoded(value) => Box::new(value.as_list()?.iter().map(Part::from)),
            Content::Json(text) => Box::new(json::parts::items(text)?.map(Content::Json).map(inner)),
            Content::Msgpack(data) => Box::new(msgpack::parts::items(data)?.map(Content::Msgpack).map(inner)),
        })
    }

    /// The entries of a dict. A key may be repeated, and then its last value counts.
    pub fn entries(self) -> Option<Each<'a, (Cow<'a, str>, Self)>> {
        let inner = self.inner()?;
        Some(match self.content {
            // Such a dict only wraps JSON text that a decoder has kept.
            Content::Decoded(value) if value.as_verbatim().is_some() => return None,
            Content::Decoded(value) => {
                Box::new(value.as_map()?.iter().map(|(key, item)| (key.into(), item.into())))
            }
            Content::Json(text) => Box::new(
                json::parts::entries(text, self.depth)?
                    .map(move |(key, item)| (key, inner(Content::Json(item)))),
            ),
            Content::Msgpack(data) => Box::new(
                msgpack::parts::entries(data)?.map(move |(key, item)| (key, inner(Content::Msgpack(item)))),
            ),
        })
    }

    /// An item of a list.
    pub fn at(self, place: usize) -> Option<Self> {
        self.items()?.nth(place)
    }

    /// A value of a dict.
    pub fn get(self, key: &str) -> Option<Self> {
        self.entries()?.filter(|(name, _)| name == key).last().map(|(_, part)| part)
    }

    /// Decodes all of it.
    ///
    /// # Errors
    /// When it contains a msgpack type that only Python reads, such as an extension.
    pub fn value(self) -> Result<Cow<'a, Value>, DecodeError> {
        match self.content {
            Content::Decoded(value) => Ok(Cow::Borrowed(value)),
            Content::Json(text) => json::parts::read_at(text, self.depth, self.max_depth).map(Cow::Owned),
            Content::Msgpack(data) => {
                msgpack::parts::read_at(data, self.depth, self.max_depth).map(Cow::Owned)
            }
        }
    }

    /// The text of a string.
    pub fn text(self) -> Option<Cow<'a, str>> {
        match self.content {
            Content::Decoded(value) => value.as_str().map(Cow::Borrowed),
            Content::Json(text) if !text.contains('\\') => {
                Some(text.strip_prefix('"')?.strip_suffix('"')?.into())
            }
            // The part is read as if at the depth limit, so that a list or dict is not decoded only to be dropped.
            _ => match (Part { depth: self.max_depth, ..self }).value().ok()?.into_owned() {
                Value::String(text) => Some(text.into()),
                _ => None,
            },
        }
    }

    /// Wraps undecoded JSON in a value that [is written out unchanged](Value::as_verbatim). `None` for other parts.
    pub fn to_verbatim(self) -> Option<Value> {
        if let Content::Json(text) = self.content { Some(Value::verbatim(text)) } else { None }
    }

    /// The number of its bytes that are still encoded.
    pub fn encoded_size(self) -> usize {
        match self.content {
            Content::Decoded(_) => 0,
            Content::Json(text) => text.len(),
            Content::Msgpack(data) => data.len(),
        }
    }

    /// A constructor for the parts one level deeper. `None` at `max_depth`, which bounds the recursion of callers.
    fn inner(self) -> Option<impl Fn(Content<'a>) -> Self + use<'a>> {
        let Part { depth, max_depth, .. } = self;
        (depth < max_depth).then_some(move |content| Part { content, depth: depth + 1, max_depth })
    }
}
