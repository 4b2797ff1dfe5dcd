//! Builds a value from the events of the YAML parser, and resolves aliases and merge keys (`<<`).

mod translate;

use std::borrow::Cow;
use std::collections::HashMap;

use saphyr_parser::{Event, Parser, ScalarStyle, StrInput, Tag};

pub(crate) use self::translate::to_json;
use super::{NAME, scalar};
use crate::codec::DecodeError;
use crate::codec::accept::DEFAULT_SIZE;
use crate::{Map, Value, float};

/// Reads one document with at most `max_depth` levels.
///
/// Aliases may copy at most `max_size` bytes in total, so that a short text with aliases of aliases cannot
/// exhaust the memory.
pub(in crate::codec) fn read(data: &[u8], max_size: usize, max_depth: usize) -> Result<Value, DecodeError> {
    let value = Reader::new(data, max_size, max_depth)?.document(|reader, event| reader.value(event, 0));
    value.map(Option::unwrap_or_default)
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, Value>,
    /// The bytes that aliases may still copy.
    copies_left: usize,
    max_size: usize,
    max_depth: usize,
}

impl<'a> Reader<'a> {
    fn new(data: &'a [u8], max_size: usize, max_depth: usize) -> Result<Self, DecodeError> {
        let text = std::str::from_utf8(data).map_err(|error| DecodeError::malformed(NAME, error))?;
        // Above the default, the limit grows only with the text, so a high `max_size` lets no short text expand more.
        let max_size = max_size.min(DEFAULT_SIZE.max(data.len().saturating_mul(size_of::<Value>())));
        let (parser, anchors) = (Parser::new_from_str(text), HashMap::new());
        Ok(Reader { parser, anchors, copies_left: max_size, max_size, max_depth })
    }

    fn document<T, E: From<DecodeError>>(
        &mut self,
        mut read: impl FnMut(&mut Self, Event<'a>) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        let mut value = None;
        loop {
            match self.next()? {
                Event::StreamEnd => return Ok(value),
                Event::Nothing | Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd => {}
                _ if value.is_some() => {
                    return Err(DecodeError::malformed(NAME, "more than one document").into());
                }
                event => value = Some(read(self, event)?),
            }
        }
    }

    fn next(&mut self) -> Result<Event<'a>, DecodeError> {
        match self.parser.next_event() {
            Some(Ok((event, _))) => Ok(event),
            Some(Err(error)) => Err(DecodeError::malformed(NAME, error)),
            None => Err(DecodeError::malformed(NAME, "the document is truncated")),
        }
    }

    fn value(&mut self, event: Event<'a>, depth: usize) -> Result<Value, DecodeError> {
        let (value, anchor) = match event {
            Event::Alias(anchor) => return self.alias(anchor, depth),
            Event::Scalar(text, style, anchor, tag) => {
                let plain = style == ScalarStyle::Plain;
                let value = scalar::read(text, plain, tag_name(tag.as_deref())?)
                    .map_err(|reason| DecodeError::malformed(NAME, reason))?;
                (value, anchor)
            }
            Event::SequenceStart(anchor, tag) => {
                check_tag(tag.as_deref(), "seq")?;
                (self.list(self.deeper(depth)?)?, anchor)
            }
            Event::MappingStart(anchor, tag) => {
                check_tag(tag.as_deref(), "map")?;
                (self.map(self.deeper(depth)?)?, anchor)
            }
            event => return Err(DecodeError::malformed(NAME, format_args!("unexpected {event:?}"))),
        };
        // The parser numbers anchors from 1, and gives 0 to a node without one.
        if anchor > 0 {
            let copy = self.copy(&value, depth)?;
            self.anchors.insert(anchor, copy);
        }
        Ok(value)
    }

    fn list(&mut self, depth: usize) -> Result<Value, DecodeError> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                Event::SequenceEnd => return Ok(Value::List(items)),
                event => items.push(self.value(event, depth)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<Value, DecodeError> {
        // Merged entries come first, so that the dict's own entries override them
        // (`SafeConstructor.flatten_mapping`).
        let (mut merged, mut own) = (Vec::new(), Vec::new());
        loop {
            let event = match self.next()? {
                Event::MappingEnd => break,
                event => event,
            };
            let merge = matches!(&event, Event::Scalar(key, ScalarStyle::Plain, _, None) if key == "<<");
            let key = self.value(event, depth)?;
            let event = self.next()?;
            let value = self.value(event, depth)?;
            match (merge, value) {
                (false, value) => own.push((key_text(key)?, value)),
                (true, Value::Map(map)) => merged.extend(map),
                (true, Value::List(items)) => {
                    // The first dict of the list wins, so it is added last.
                    for item in items.into_iter().rev() {
                        let Value::Map(map) = item else { return Err(no_mapping(&item)) };
                        merged.extend(map);
                    }
                }
                (true, value) => return Err(no_mapping(&value)),
            }
        }
        Ok(Value::Map(merged.into_iter().chain(own).collect::<Map>()))
    }

    fn alias(&mut self, anchor: usize, depth: usize) -> Result<Value, DecodeError> {
        let recursive = || DecodeError::malformed(NAME, "an alias refers to a node that contains it");
        let value = self.anchors.remove(&anchor).ok_or_else(recursive)?;
        let copy = self.copy(&value, depth);
        self.anchors.insert(anchor, value);
        copy
    }

    fn copy(&mut self, value: &Value, depth: usize) -> Result<Value, DecodeError> {
        let (weight, height) = measure(value);
        if depth + height > self.max_depth {
            return Err(DecodeError::TooDeep { limit: self.max_depth });
        }
        self.copies_left =
            self.copies_left.checked_sub(weight).ok_or(DecodeError::TooLarge { limit: self.max_size })?;
        Ok(value.clone())
    }

    fn deeper(&self, depth: usize) -> Result<usize, DecodeError> {
        if depth == self.max_depth { Err(DecodeError::TooDeep { limit: depth }) } else { Ok(depth + 1) }
    }
}

/// The approximate size of a value in bytes, and the number of its levels.
fn measure(value: &Value) -> (usize, usize) {
    const NODE: usize = size_of::<Value>();
    let nested = |(weight, height): (usize, usize), (key, value): (usize, &Value)| {
        let (more, levels) = measure(value);
        (weight + key + more, height.max(levels + 1))
    };
    match value {
        Value::List(items) => items.iter().map(|item| (0, item)).fold((NODE, 1), nested),
        Value::Map(map) => map.iter().map(|(key, value)| (NODE + key.len(), value)).fold((NODE, 1), nested),
        Value::Bytes(bytes) => (NODE + bytes.len(), 0),
        Value::BigInt(text)
        | Value::String(text)
        | Value::DateTime(text)
        | Value::Date(text)
        | Value::Time(text)
        | Value::Decimal(text)
        | Value::Uuid(text) => (NODE + text.len(), 0),
        Value::Null | Value::Bool(_) | Value::Int(_) | Value::Float(_) => (NODE, 0),
    }
}

/// The last part of a standard YAML tag; `None` if the type depends on the content, as in PyYAML.
fn tag_name(tag: Option<&Tag>) -> Result<Option<&str>, DecodeError> {
    match tag {
        None => Ok(None),
        Some(tag) if tag.handle == "tag:yaml.org,2002:" => Ok(Some(&tag.suffix)),
        Some(tag) => match format!("{}{}", tag.handle, tag.suffix).as_str() {
            "!" => Ok(None),
            // The long form: `!<tag:yaml.org,2002:str>`. Any other split gives an empty name, which callers refuse.
            full if full.starts_with("tag:yaml.org,2002:") => {
                Ok(tag.suffix.strip_prefix("tag:yaml.org,2002:").or(Some("")))
            }
            full => Err(DecodeError::malformed(NAME, format_args!("unknown tag {full:?}"))),
        },
    }
}

/// Refuses a list or dict with the tag of another type.
fn check_tag(tag: Option<&Tag>, expected: &str) -> Result<(), DecodeError> {
    match tag_name(tag)? {
        None => Ok(()),
        Some(name) if name == expected => Ok(()),
        Some(name) => Err(DecodeError::malformed(NAME, format_args!("unsupported tag !!{name}"))),
    }
}

/// Converts a key to text, as `json.dumps` does for the same dict.
fn key_text(key: Value) -> Result<Cow<'static, str>, DecodeError> {
    Ok(match key {
        Value::String(text) | Value::BigInt(text) | Value::DateTime(text) | Value::Date(text) => text.into(),
        Value::Int(number) => number.to_string().into(),
        Value::Float(number) => float::repr(number).into(),
        Value::Bool(flag) => if flag { "true" } else { "false" }.into(),
        Value::Null => "null".into(),
        key => return Err(DecodeError::malformed(NAME, format_args!("a key cannot be {}", key.type_name()))),
    })
}

fn no_mapping(value: &Value) -> DecodeError {
    DecodeError::malformed(
        NAME,
        format_args!("expected a mapping for merging, but found {}", value.type_name()),
    )
}
