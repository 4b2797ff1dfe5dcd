//! The format in which Celery keeps the counted parts of a chord in Redis: `[1, id, state, result]`. The 1 is constant.

use bytes::Bytes;
use celeriac_protocol::codec::{self, Serializer};
use celeriac_protocol::{State, TaskMeta, Value};

use crate::{ChordPart, Error, Settings};

pub(super) fn encode(settings: &Settings, part: &ChordPart<'_>) -> Result<Bytes, Error> {
    let value = Value::List(vec![1.into(), part.id.into(), part.state.name().into(), part.result.clone()]);
    settings.encode_value(part.id, &value)
}

pub(super) fn decode(settings: &Settings, group: &str, data: Vec<u8>) -> Result<TaskMeta, Error> {
    let Value::List(fields) = settings.decode_value(group, data.into())? else {
        return Err(Error::invalid(group, "a part of its chord is not a list"));
    };
    let Ok([_, Value::String(id), Value::String(state), result]) = <[Value; 4]>::try_from(fields) else {
        return Err(Error::invalid(
            group,
            "a part of its chord does not consist of an id, a state and a result",
        ));
    };
    Ok(TaskMeta { id, state: State::from_name(&state), result, ..TaskMeta::default() })
}

/// The prefixes with which the encoded part of the task `id` may begin, up to the end of the id: in celeriac's
/// spelling, and in Python's where that differs. `count_part.lua` finds an earlier run of the part by these prefixes.
pub(super) fn beginnings(settings: &Settings, id: &str) -> Result<Vec<Vec<u8>>, Error> {
    let mut list = settings.encode_value(id, &Value::List(vec![1.into(), id.into()]))?.to_vec();
    // Turns `[1,"id"]` into `[1,"id",`, because a real part goes on after the id.
    let open_ended = |mut list: Vec<u8>| {
        list.truncate(list.iter().rposition(|byte| *byte == b']').unwrap_or_default());
        list.push(b',');
        list
    };
    Ok(match settings.serializer {
        Serializer::Json => {
            vec![open_ended(list), format!("[1, {},", codec::ascii_json_text(id)).into_bytes()]
        }
        Serializer::Yaml => {
            // celeriac writes YAML lists in brackets. Python writes one item a line, and may quote the id.
            let python = ["", "'"].map(|quote| format!("- 1\n- {quote}{id}{quote}\n").into_bytes());
            [open_ended(list)].into_iter().chain(python).collect()
        }
        Serializer::Msgpack => {
            // The first byte of a list has its length. 0x94 is a list of four items, as in a real part.
            list.iter_mut().take(1).for_each(|length| *length = 0x94);
            vec![list]
        }
    })
}
