//! Writes a call's arguments as text, for the keys of limits. Workers of different releases share keys, so these forms
//! must not change. A [`Part`] is an argument, or a piece of one, that may still be encoded.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, Write};

use celeriac_protocol::outline::Part;
use celeriac_protocol::{Value, repr};
use uuid::Uuid;
use xxhash_rust::xxh3::Xxh3;

/// An object that only Python can read arrives as `{OBJECT: [type, hash]}`. For a subclass of a plain type such as
/// `str`, the list has the plain value as a third item.
pub const OBJECT: &str = "__celeriac_object__";
/// The most bytes of a key that are kept as they are.
const MAX_KEY: usize = 200;

/// The text of a key. Only its start and its hash are kept, because arguments may be large.
#[derive(Default)]
pub(super) struct Key {
    /// The first bytes. One more than [`MAX_KEY`] is kept, to show that the key is too long.
    start: Vec<u8>,
    hasher: Xxh3,
}

impl Key {
    pub(super) fn push(&mut self, text: impl AsRef<[u8]>) {
        self.start.extend(text.as_ref().iter().take(MAX_KEY + 1 - self.start.len()));
        self.hasher.update(text.as_ref());
    }

    /// Adds the text for a template's field such as `{account}`: mostly Python's `str(value)`.
    pub(super) fn plain(&mut self, part: Part<'_>) -> Result<(), String> {
        let part = without_class(part)?;
        if part.items().is_some() || part.entries().is_some() {
            return self.exact(part);
        }
        match &*decoded(part)? {
            Value::String(text)
            | Value::Decimal(text)
            | Value::DateTime(text)
            | Value::Date(text)
            | Value::Time(text) => self.push(text),
            Value::Uuid(text) => self.push(hyphenated(text)),
            value => self.exact(value.into())?,
        }
        Ok(())
    }

    /// Adds a text that differs for any two values that differ. The order of a dict does not count.
    pub(super) fn exact(&mut self, part: Part<'_>) -> Result<(), String> {
        if let Some(items) = part.items() {
            self.push("[");
            self.list(items.map(|item| (None, item)), "")?;
            self.push("]");
        } else if let Some(entries) = part.entries() {
            self.push("{");
            let sorted = entries.collect::<BTreeMap<_, _>>().into_iter();
            self.list(sorted.map(|(key, item)| (Some(key), item)), ": ")?;
            self.push("}");
        } else {
            self.scalar(&*decoded(part)?).map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Adds values with commas between them. A value with a name is written as the quoted name, `sign` and the value.
    pub(super) fn list<'a>(
        &mut self,
        items: impl Iterator<Item = (Option<Cow<'a, str>>, Part<'a>)>,
        sign: &str,
    ) -> Result<(), String> {
        for (place, (name, item)) in items.enumerate() {
            self.push(if place > 0 { ", " } else { "" });
            if let Some(name) = name {
                self.push(quoted(&name) + sign);
            }
            self.exact(item)?;
        }
        Ok(())
    }

    /// A long key keeps its start, for people, and gets a hash of the whole.
    pub(super) fn shortened(&self) -> String {
        let start = String::from_utf8_lossy(&self.start);
        if self.start.len() <= MAX_KEY {
            return start.into_owned();
        }
        format!("{}…{}", start.chars().take(40).collect::<String>(), self.hash())
    }

    pub(super) fn hash(&self) -> String {
        format!("{:032x}", self.hasher.digest128())
    }

    fn scalar(&mut self, value: &Value) -> io::Result<()> {
        // A verbatim value is one that only Python has, kept as its JSON text.
        if let Some(json) = value.as_verbatim() {
            return write!(self, "json({json})");
        }
        match value {
            Value::BigInt(digits) => write!(self, "{digits}"),
            Value::String(text) => Ok(serde_json::to_writer(self, text)?),
            Value::Bytes(bytes) => write!(self, "b\"{}\"", bytes.escape_ascii()),
            Value::Uuid(text) => write!(self, "UUID({})", quoted(&hyphenated(text))),
            Value::Decimal(text) | Value::DateTime(text) | Value::Date(text) | Value::Time(text) => {
                write!(self, "{}({})", value.type_name(), quoted(text))
            }
            _ => self.write_all(repr::value(value).as_bytes()),
        }
    }
}

impl Write for Key {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.push(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Unwraps an [`OBJECT`] to its plain value, and returns any other part as it is. An object without a plain value is
/// an error: its hash is no substitute, because equal objects may have different hashes.
pub(super) fn without_class(part: Part<'_>) -> Result<Part<'_>, String> {
    let object: Vec<_> = part.get(OBJECT).and_then(Part::items).into_iter().flatten().take(4).collect();
    match (&object[..], object.first().and_then(|kind| kind.text())) {
        ([_, _, plain], _) => Ok(*plain),
        ([_, _], Some(kind)) => Err(format!("an object of the type {kind} cannot be a part of a key")),
        _ => Ok(part),
    }
}

pub(super) fn type_name(part: Part<'_>) -> Result<&'static str, String> {
    let container = part.items().map(|_| "list").or_else(|| part.entries().map(|_| "dict"));
    container.map_or_else(|| Ok(decoded(part)?.type_name()), Ok)
}

fn decoded(part: Part<'_>) -> Result<Cow<'_, Value>, String> {
    part.value().map_err(|error| format!("its arguments cannot be read: {error}"))
}

pub(super) fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

fn hyphenated(uuid: &str) -> String {
    Uuid::try_parse(uuid).map_or_else(|_| uuid.to_owned(), |uuid| uuid.to_string())
}
