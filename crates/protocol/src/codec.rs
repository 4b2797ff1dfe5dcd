//! Serializers and compression, with kombu's names and content types.
//!
//! [`encode`] and [`decode`] are the way in. [`Accept`] limits what may be decoded: the content types, the
//! size and the depth.
//!
//! | module | content |
//! |---|---|
//! | `json`, `msgpack`, `yaml` | the serializers, compatible with Python's down to big integers, NaN and dates |
//! | `compression` | zlib, bzip2, xz, zstd and brotli |
//! | `lean` | what a build without the features `yaml` and `compression` leaves out |
//! | `text` | text encodings other than UTF-8 |

mod accept;
mod ascii;
mod compression;
mod error;
mod integer;
#[cfg_attr(not(feature = "yaml"), allow(unused_imports, reason = "only YAML uses one of its functions"))]
pub(crate) mod json;
mod lean;
pub(crate) mod msgpack;
mod node;
mod serializer;
mod text;
#[cfg(feature = "yaml")]
pub(crate) mod yaml;

use std::borrow::Cow;

use bytes::Bytes;

pub use accept::{Accept, Foreign};
pub use ascii::{ascii_json, ascii_json_text};
pub use compression::Compression;
pub use error::{DecodeError, EncodeError, UnknownSerializer};
pub use json::{JsonToken, scan_plain_json};
pub use lean::check_included;
#[cfg(not(feature = "yaml"))]
pub(crate) use lean::yaml;
pub(crate) use node::Node;
pub use serializer::{PICKLE, Serializer};
pub use text::to_utf8;

use crate::{EncodedBody, Value};

/// Decompresses and decodes a body.
///
/// A body without a content type counts as `application/data`: text, or bytes if its encoding is `binary`.
/// This type and `application/text` are always accepted, as in kombu.
///
/// # Errors
/// When the content type is not accepted, or the content does not match it.
pub fn decode(body: &EncodedBody, accept: &Accept) -> Result<Value, DecodeError> {
    decode_with(body, accept, accept.foreign)
}

pub(crate) fn decode_with(
    body: &EncodedBody,
    accept: &Accept,
    foreign: Foreign,
) -> Result<Value, DecodeError> {
    decode_by(body, accept, |json| json::read(json, accept.max_depth, foreign))
}

/// Decodes a body with this reader for JSON.
pub(crate) fn decode_by(
    body: &EncodedBody,
    accept: &Accept,
    read_json: impl FnOnce(&[u8]) -> Result<Value, DecodeError>,
) -> Result<Value, DecodeError> {
    let data = &*content(body, accept)?;
    match body.content_type.as_str() {
        "" | "application/data" | "application/text" | "text/plain" => raw(data, &body.content_encoding),
        content_type => match Serializer::from_content_type(content_type) {
            Some(Serializer::Json) => read_json(&to_utf8(data, &body.content_encoding)),
            Some(Serializer::Msgpack) => msgpack::read(data, accept.max_depth),
            Some(Serializer::Yaml) => {
                yaml::read(&to_utf8(data, &body.content_encoding), accept.max_size, accept.max_depth)
            }
            None => Err(DecodeError::UnknownContentType(content_type.to_owned())),
        },
    }
}

/// Checks the content type and the size of a body, and decompresses it. An empty compression name means none.
pub(crate) fn content<'a>(body: &'a EncodedBody, accept: &Accept) -> Result<Cow<'a, [u8]>, DecodeError> {
    if body.content_type == PICKLE {
        return Err(DecodeError::Pickle);
    }
    accept.check(&body.content_type)?;
    match body.compression.as_deref() {
        None | Some("") if body.data.len() > accept.max_size => {
            Err(DecodeError::TooLarge { limit: accept.max_size })
        }
        None | Some("") => Ok(Cow::Borrowed(&body.data)),
        Some(name) => Compression::from_name(name)
            .ok_or_else(|| DecodeError::UnknownCompression(name.to_owned()))?
            .decompress(&body.data, accept.max_size)
            .map(Cow::Owned),
    }
}

/// Decodes JSON for passing it on: [`encode`] writes the result so that Python reads the same values.
///
/// Values that only Python can hold stay JSON text. Keys of the two outer levels are the exception: Rust looks them up
/// as field names, so a lone surrogate in one of them becomes U+FFFD.
///
/// # Errors
/// [`DecodeError::Malformed`].
pub fn carry_json(data: &[u8]) -> Result<Value, DecodeError> {
    json::read(data, /* max_depth */ 128, Foreign::Keep)
}

/// Checks that `data` is JSON with at most `max_depth` levels, without decoding it. Returns the number of
/// items of a list, and 0 for everything else.
///
/// # Errors
/// [`DecodeError::Malformed`] and [`DecodeError::TooDeep`].
pub fn check_json(data: &[u8], max_depth: usize) -> Result<usize, DecodeError> {
    json::check(data, max_depth)
}

/// Encodes and compresses a value.
///
/// # Errors
/// When the serializer does not support the value.
pub fn encode(
    value: &Value,
    serializer: Serializer,
    compression: Option<Compression>,
) -> Result<EncodedBody, EncodeError> {
    encode_node(Node::Value(value), serializer, compression)
}

pub(crate) fn encode_node(
    node: Node<'_>,
    serializer: Serializer,
    compression: Option<Compression>,
) -> Result<EncodedBody, EncodeError> {
    let data = match serializer {
        Serializer::Json => json::write(node)?,
        Serializer::Msgpack => msgpack::write(node)?,
        Serializer::Yaml => yaml::write(node)?,
    };
    let Some(compression) = compression else { return Ok(body_of(serializer, data)) };
    let body = body_of(serializer, compression.compress(&data)?);
    Ok(EncodedBody { compression: Some(compression.content_type().to_owned()), ..body })
}

/// The uncompressed body with this output of a serializer.
pub fn body_of(serializer: Serializer, data: impl Into<Bytes>) -> EncodedBody {
    EncodedBody {
        content_type: serializer.content_type().to_owned(),
        content_encoding: serializer.content_encoding().to_owned(),
        compression: None,
        data: data.into(),
    }
}

/// Reads bytes or text that no serializer has written (`kombu/serialization.py`, `raw_encode`).
fn raw(data: &[u8], content_encoding: &str) -> Result<Value, DecodeError> {
    if ["binary", "ascii-8bit"].iter().any(|name| content_encoding.eq_ignore_ascii_case(name)) {
        return Ok(Value::Bytes(data.to_vec()));
    }
    let text = String::from_utf8(to_utf8(data, content_encoding).into_owned());
    text.map(Value::String).map_err(|error| DecodeError::malformed("text", error.utf8_error()))
}
