//! Makes the body of a task from *parts*: values of other bodies, which may still be encoded. A part that is in the
//! wanted format already is copied undecoded.

use super::document::SMALL;
use super::part::{Content, Part};
use crate::codec::{self, Serializer};
use crate::{EncodedBody, Value};

/// The body `[args, kwargs, embed]`; `None` if the serializer does not support a value.
pub fn join(parts: [Part<'_>; 3], serializer: Serializer) -> Option<EncodedBody> {
    // The syntax of a list of three items. In msgpack, that is the one byte 0x93.
    let [start, between, end]: [&[u8]; 3] = match serializer {
        Serializer::Json => [b"[", b",", b"]"],
        Serializer::Msgpack => [b"\x93", b"", b""],
        Serializer::Yaml => [b"- ", b"- ", b""],
    };
    let mut out = Vec::new();
    for (before, part) in [start, between, between].into_iter().zip(parts) {
        out.extend(before);
        match (part.content, serializer) {
            (Content::Json(text), Serializer::Json) => out.extend(text.as_bytes()),
            (Content::Msgpack(data), Serializer::Msgpack) => out.extend(data),
            (_, Serializer::Yaml) => write_block(&mut out, part, 2)?,
            _ => write(&mut out, part, serializer)?,
        }
    }
    out.extend(end);
    Some(codec::body_of(serializer, out))
}

fn write(out: &mut Vec<u8>, part: Part<'_>, serializer: Serializer) -> Option<()> {
    out.extend_from_slice(&codec::encode(&*part.value().ok()?, serializer, None).ok()?.data);
    Some(())
}

/// Writes YAML, indented to `column`. A large list or dict gets a line for each item (block style), because the YAML
/// parser buffers all tokens of a list in brackets. Any other part takes one line.
fn write_block(out: &mut Vec<u8>, part: Part<'_>, column: usize) -> Option<()> {
    let start = out.len();
    // `mark` is `- ` for an item, `? ` for a key or `: ` for its value. The first continues the caller's line.
    let mut line = |mark: &[u8], part: Part<'_>| {
        if out.len() > start {
            out.resize(out.len() + column, b' ');
        }
        out.extend(mark);
        write_block(out, part, column + mark.len())
    };
    if part.encoded_size() > SMALL {
        for item in part.items().into_iter().flatten() {
            line(b"- ", item)?;
        }
        for (key, item) in part.entries().into_iter().flatten() {
            line(b"? ", Part::from(&Value::from(&*key)))?;
            line(b": ", item)?;
        }
    }
    if out.len() == start { write(out, part, Serializer::Yaml) } else { Some(()) }
}
