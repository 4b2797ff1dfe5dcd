//! Prepares a body for reading its *parts*, the values nested in it, one by one. A small body is decoded whole. Large
//! JSON and msgpack are only checked, and large YAML is translated to JSON.

use std::borrow::Cow;

use bytes::Bytes;

use super::part::{Content, Part};
use crate::codec::{self, Accept, DecodeError, Foreign, Serializer, json, msgpack, yaml};
use crate::{EncodedBody, Value};

/// A body of at most so many bytes is decoded whole, which is faster.
pub const SMALL: usize = 64 << 10;

/// A body whose syntax is checked. In its parts, JSON that only Python can hold stays text ([`Foreign::Keep`]).
#[derive(Debug)]
pub struct Outline {
    form: Form,
    max_depth: usize,
}

#[derive(Debug)]
enum Form {
    Decoded(Value),
    Json(Bytes),
    Msgpack(Bytes),
}

impl Outline {
    /// Decompresses and checks a body.
    ///
    /// # Errors
    /// Those of [`codec::decode`]. A msgpack type that only Python reads fails later, when its part is decoded.
    pub fn new(body: &EncodedBody, accept: &Accept) -> Result<Self, DecodeError> {
        let data = shared(codec::content(body, accept)?, &body.data);
        let text = || shared(codec::to_utf8(&data, &body.content_encoding), &data);
        let whole = || {
            let plain = EncodedBody { data: data.clone(), compression: None, ..body.clone() };
            codec::decode_with(&plain, accept, Foreign::Keep).map(Form::Decoded)
        };
        let undecoded = || msgpack::parts::check(&data).map(|()| Form::Msgpack(data.clone()));
        let form = match (Serializer::from_content_type(&body.content_type), data.len() > SMALL) {
            (Some(Serializer::Json), true) => {
                let text = text();
                json::check(&text, usize::MAX).map(|_| Form::Json(text))
            }
            (Some(Serializer::Msgpack), true) => undecoded(),
            // A type that only Python reads must not make the other parts unreadable.
            (Some(Serializer::Msgpack), false) => whole().or_else(|error| undecoded().or(Err(error))),
            (Some(Serializer::Yaml), true) => yaml::to_json(&text(), accept.max_size, accept.max_depth)?
                .map_or_else(whole, |json| Ok(Form::Json(json.into()))),
            _ => whole(),
        };
        Ok(Outline { form: form?, max_depth: accept.max_depth })
    }

    /// The whole body.
    pub fn root(&self) -> Part<'_> {
        let content = match &self.form {
            Form::Decoded(value) => Content::Decoded(value),
            Form::Json(text) => Content::Json(str::from_utf8(text.trim_ascii()).unwrap_or_default()),
            Form::Msgpack(data) => Content::Msgpack(data),
        };
        Part { content, depth: 0, max_depth: self.max_depth }
    }

    /// The items of the body of a task, `[args, kwargs, embed]`.
    pub fn task(&self) -> Option<[Part<'_>; 3]> {
        // Taking a fourth item makes a longer list fail, without a scan of all of it.
        self.root().items()?.take(4).collect::<Vec<_>>().try_into().ok()
    }

    /// Whether the body was decoded whole.
    pub fn is_decoded(&self) -> bool {
        matches!(self.form, Form::Decoded(_))
    }
}

/// The result of decompressing or transcoding `original`, without a copy. A borrowed result is `original` unchanged.
fn shared(converted: Cow<'_, [u8]>, original: &Bytes) -> Bytes {
    match converted {
        Cow::Borrowed(_) => original.clone(),
        Cow::Owned(data) => data.into(),
    }
}
