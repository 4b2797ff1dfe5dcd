//! Translates a large YAML body into kombu's JSON, one scalar at a time, so that an
//! [`Outline`](crate::outline::Outline) can decode single values of it. That is possible in JSON, whereas a YAML value
//! may have aliases of other values.

use std::collections::HashMap;
use std::ops::Range;

use saphyr_parser::Event;

use super::{Reader, check_tag, key_text};
use crate::Value;
use crate::codec::{DecodeError, Node, json};

/// The JSON, or `None` if the document has to be decoded whole. That is so if it merges dicts (`<<`), or has the key
/// `__value__`, by which kombu's JSON marks a value of another type.
pub(crate) fn to_json(
    data: &[u8],
    max_size: usize,
    max_depth: usize,
) -> Result<Option<Vec<u8>>, DecodeError> {
    let mut json = Json::default();
    match Reader::new(data, max_size, max_depth)?.document(|reader, event| json.node(reader, event, 0)) {
        Ok(document) => Ok(document.map(|()| json.out)),
        Err(Stop::Untranslatable) => Ok(None),
        Err(Stop::Invalid(error)) => Err(error),
    }
}

enum Stop {
    Invalid(DecodeError),
    Untranslatable,
}

impl From<DecodeError> for Stop {
    fn from(error: DecodeError) -> Self {
        Stop::Invalid(error)
    }
}

#[derive(Default)]
struct Json {
    out: Vec<u8>,
    /// Where each list and dict with an anchor is in `out`. `Reader` keeps the scalars with an anchor.
    anchors: HashMap<usize, Range<usize>>,
}

impl Json {
    /// Writes the node that starts with `event`. An alias copies earlier output, within the reader's budget of bytes.
    fn node<'a>(&mut self, reader: &mut Reader<'a>, event: Event<'a>, depth: usize) -> Result<(), Stop> {
        if let Event::Alias(anchor) = &event
            && let Some(range) = self.anchors.get(anchor)
        {
            let left = reader.copies_left.checked_sub(range.len());
            reader.copies_left = left.ok_or(DecodeError::TooLarge { limit: reader.max_size })?;
            self.out.extend_from_within(range.clone());
            return Ok(());
        }
        let (anchor, tag, kind, [open, close]) = match event {
            Event::SequenceStart(anchor, tag) => (anchor, tag, "seq", *b"[]"),
            Event::MappingStart(anchor, tag) => (anchor, tag, "map", *b"{}"),
            event => return self.scalar(&reader.value(event, depth)?),
        };
        check_tag(tag.as_deref(), kind)?;
        let (start, depth) = (self.out.len(), reader.deeper(depth)?);
        self.out.push(open);
        loop {
            let mut event = reader.next()?;
            if matches!(event, Event::SequenceEnd | Event::MappingEnd) {
                break;
            }
            if self.out.len() > start + 1 {
                self.out.push(b',');
            }
            if open == b'{' {
                match &*key_text(reader.value(event, depth)?)? {
                    "<<" | "__value__" => return Err(Stop::Untranslatable),
                    key => self.scalar(&key.into())?,
                }
                self.out.push(b':');
                event = reader.next()?;
            }
            self.node(reader, event, depth)?;
        }
        self.out.push(close);
        // The parser gives 0 to a node without an anchor.
        if anchor > 0 {
            self.anchors.insert(anchor, start..self.out.len());
        }
        Ok(())
    }

    fn scalar(&mut self, value: &Value) -> Result<(), Stop> {
        json::write_node(&mut self.out, Node::Value(value)).map_err(|_| Stop::Untranslatable)
    }
}
