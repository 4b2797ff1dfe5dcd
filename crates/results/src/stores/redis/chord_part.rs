//! The format of the counted parts of a chord: `[1, id, state, result]`.

use bytes::Bytes;
use celeriac_protocol::codec::Serializer;
use celeriac_protocol::{State, TaskMeta, Value};

use crate::{ChordPart, Error, Settings};

pub(super) fn encode(settings: &Settings, part: &ChordPart<'_>) -> Result<Bytes, Error> {
    let value = Value::List(vec![1.into(), part.id.into(), part.state.name().into(), part.result.clone()]);
    settings.encode_value(part.id, &value)
}

pub(super) fn decode(settings: &Settings, group: &str, data: Vec<u8>) -> Result<TaskMeta, Error> {
    let fail = |reason: &str| Error::Invalid { id: group.to_owned(), reason: reason.to_owned() };
    let Value::List(fields) = settings.decode_value(group, data.into())? else {
        return Err(fail("a part of its chord is not a list"));
    };
    let Ok([_, Value::String(id), Value::String(state), result]) = <[Value; 4]>::try_from(fields) else {
        return Err(fail("a part of its chord does not consist of an id, a state and a result"));
    };
    Ok(TaskMeta { id, state: State::from_name(&state), result, ..TaskMeta::default() })
}

/// How the data of a task's part begins, up to the end of its id: in our own format, and in Python's where
/// that differs.
pub(super) fn beginnings(settings: &Settings, id: &str) -> Result<Vec<Vec<u8>>, Error> {
    let mut list = settings.encode_value(id, &Value::List(vec![1.into(), id.into()]))?.to_vec();
    // The list goes on after the id.
    let open_ended = |mut list: Vec<u8>| {
        list.truncate(list.iter().rposition(|byte| *byte == b']').unwrap_or_default());
        list.push(b',');
        list
    };
    Ok(match settings.serializer {
        Serializer::Json => vec![open_ended(list), format!("[1, \"{}\",", escape(id)).into_bytes()],
        Serializer::Yaml => {
            let python = ["", "'"].map(|quote| format!("- 1\n- {quote}{id}{quote}\n").into_bytes());
            [open_ended(list)].into_iter().chain(python).collect()
        }
        Serializer::Msgpack => {
            // The first byte contains the length, which is 4 for a part.
            list.iter_mut().take(1).for_each(|length| *length = 0x94);
            vec![list]
        }
    })
}

/// Escapes text for a string in Python's JSON, which is ASCII.
fn escape(text: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ (b'"' | b'\\')) => format!("\\{}", char::from(byte)),
        Ok(b'\n') => "\\n".to_owned(),
        Ok(b'\r') => "\\r".to_owned(),
        Ok(b'\t') => "\\t".to_owned(),
        Ok(0x08) => "\\b".to_owned(),
        Ok(0x0c) => "\\f".to_owned(),
        Ok(byte @ 0x20..=0x7e) => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    text.encode_utf16().map(escape).collect()
}
