//! Python's pickles, as far as they hold data (the opcodes are described in `Lib/pickletools.py`).
//!
//! Reading executes nothing. `parse` turns the opcodes into a graph in which a call is only a name with arguments, and
//! `values` knows what a few of these names stand for. Any other name is an error.

mod graph;
mod opcode;
mod parse;
#[cfg(test)]
mod tests;
mod times;
mod values;
mod write;

use celeriac_protocol::Value;
use celeriac_protocol::codec::Accept;

pub(super) use self::write::{write, write_group};

/// Whether data is a pickle of protocol 2 or later, which begins with `PROTO` and a version. No serializer's output
/// looks like that: in msgpack, the byte `PROTO` is an empty dict, so no second byte follows it.
pub(super) fn is_pickle(data: &[u8]) -> bool {
    matches!(data, [opcode::PROTO, _, ..])
}

/// Reads a pickle within the limits of `accept`. Results and groups of Celery become the tuples of
/// [`Saved`](crate::Saved).
pub(super) fn read(data: &[u8], accept: &Accept) -> Result<Value, String> {
    let read = || {
        let (graph, root) = parse::parse(data, accept.max_size)?;
        values::value(&graph, root, accept)
    };
    read().map_err(|reason| format!("its pickle {reason}"))
}
