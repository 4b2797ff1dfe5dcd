//! Converts a large body of protocol 1 to protocol 2 without decoding its arguments.
//!
//! 1. [`fields`] decodes the body, but of the arguments only the start that `argsrepr` and `kwargsrepr` show.
//! 2. The caller converts these fields like those of a small body.
//! 3. [`complete`] replaces the abridged arguments by the original, still encoded ones.

use std::borrow::Cow;

use crate::codec::{Accept, DecodeError, Serializer};
use crate::outline::{Outline, Part, join};
use crate::repr::{MAX_LENGTH, MAX_LEVELS, cut};
use crate::{EncodedBody, Map, Value};

/// The fields of a body that is a dict. Arguments that are still encoded have only what their `repr` shows.
pub(super) fn fields(body: &Outline) -> Result<Option<Map>, DecodeError> {
    let field = |(name, part): (Cow<'_, str>, Part<'_>)| {
        let value = match &*name {
            "args" | "kwargs" if !body.is_decoded() => abridge(part, 0, &mut { MAX_LENGTH }),
            _ => part.value()?.into_owned(),
        };
        Ok((Map::key(&name), value))
    };
    body.root().entries().map(|entries| entries.map(field).collect()).transpose()
}

/// Puts the arguments of the `original` into a body that was made of its [`fields`]. Where the original has none or
/// null, the converted body's empty ones stay.
pub(super) fn complete(converted: EncodedBody, original: &Outline, accept: &Accept) -> Option<EncodedBody> {
    if original.is_decoded() {
        return Some(converted);
    }
    let short = Outline::new(&converted, accept).ok()?;
    let ([args, kwargs, embed], root) = (short.task()?, original.root());
    let args = root.get("args").filter(|args| args.items().is_some()).unwrap_or(args);
    let kwargs = root.get("kwargs").filter(|kwargs| !is_null(*kwargs)).unwrap_or(kwargs);
    join([args, kwargs, embed], Serializer::from_content_type(&converted.content_type)?)
}

fn is_null(part: Part<'_>) -> bool {
    part.encoded_size() <= "null".len() && part.value().is_ok_and(|value| value.is_null())
}

/// Decodes as much of an encoded value as its `repr` shows. `room` is how many more values fit: each takes at least one
/// of the [`MAX_LENGTH`] bytes. Texts stay longer than that, so that the `repr` still marks them with `...`.
fn abridge(part: Part<'_>, level: usize, room: &mut usize) -> Value {
    let Some(left) = room.checked_sub(1) else { return Value::Null };
    *room = left;
    let shown = if level < MAX_LEVELS { left } else { 0 };
    if let Some(items) = part.items() {
        return Value::List(items.take(shown).map(|item| abridge(item, level + 1, room)).collect());
    }
    if let Some(entries) = part.entries() {
        let entries = entries.take(shown).map(|(key, item)| (Map::key(&key), abridge(item, level + 1, room)));
        return Value::Map(entries.collect());
    }
    match part.value().map(Cow::into_owned) {
        Ok(Value::String(text)) => cut(&text, 2 * MAX_LENGTH).into(),
        Ok(Value::Bytes(bytes)) => Value::Bytes(bytes.iter().copied().take(2 * MAX_LENGTH).collect()),
        Ok(value) => value,
        Err(_) => "...".into(),
    }
}
