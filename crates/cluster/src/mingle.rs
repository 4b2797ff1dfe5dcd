//! Mingle: a worker that starts learns the logical clock and the revoked tasks of the others
//! (`celery/worker/consumer/mingle.py`).
//!
//! It broadcasts the control command `hello` with the arguments of [`hello`], collects the replies for at
//! most a second, and hands them to [`sync`]. A worker that receives `hello` accepts its arguments with
//! [`hear`], and replies with [`answer`].
//!
//! Celery timestamps revocations with each host's *monotonic* clock, so that a peer's timestamps mean nothing here. A
//! new id gets the time of our wall clock when it arrives, and a known one keeps its timestamp. Our reply lists the ids
//! without timestamps, as Celery 5.7 does. Every version of Celery stamps such ids with its own time.

#[cfg(test)]
mod tests;

use celeriac_protocol::clock::LamportClock;
use celeriac_protocol::revoked::{REVOKES_MAX, Revoked};
use celeriac_protocol::{Map, Value};

const MAX_ERRORS: usize = 100;

/// A part of a peer's message has another type than in Celery. The other parts are still used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{part} must be {wanted}, not {found}")]
pub struct MingleError {
    part: &'static str,
    wanted: &'static str,
    found: &'static str,
}

/// The result of asking the other workers.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Synced {
    pub replied: usize,
    /// The number of workers that replied with content: Celery's `sync with N nodes`.
    pub nodes: usize,
    /// The first hundred errors, by node.
    pub errors: Vec<(String, MingleError)>,
}

impl Synced {
    fn fail(&mut self, node: String, error: MingleError) {
        if self.errors.len() < MAX_ERRORS {
            self.errors.push((node, error));
        }
    }
}

/// The arguments of our `hello`.
///
/// `monotonic` is our monotonic clock in seconds, the best guess of the peers' clocks.
pub fn hello(hostname: &str, revoked: &Revoked, monotonic: f64) -> Map {
    // Expired ids are left out, since a peer takes each id as new. Python raises unless each timestamp is a float.
    let ids: Map = revoked.recent().map(|id| (id.to_owned(), Value::Float(monotonic))).collect();
    Map::from_iter([("from_node", hostname.into()), ("revoked", ids.into())])
}

/// Accepts replies to our `hello`: pairs of a node and its value. It can be called for each reply as it
/// arrives; `synced` describes all of them. `now` is the wall clock, in seconds.
pub fn sync(
    synced: &mut Synced,
    hostname: &str,
    replies: impl IntoIterator<Item = (String, Value)>,
    clock: &LamportClock,
    revoked: &mut Revoked,
    now: f64,
) {
    for (node, reply) in replies.into_iter().filter(|(node, _)| node != hostname) {
        synced.replied += 1;
        match &reply {
            Value::Null => {}
            Value::Map(reply) if reply.is_empty() => {}
            Value::Map(reply) => {
                synced.nodes += 1;
                let errors = sync_with_node(reply, clock, revoked, now);
                errors.into_iter().flatten().for_each(|error| synced.fail(node.clone(), error));
            }
            other => synced.fail(node, wrong("reply", "dict", other)),
        }
    }
}

/// Accepts clock and revocations. An error in one does not affect the other.
fn sync_with_node(
    reply: &Map,
    clock: &LamportClock,
    revoked: &mut Revoked,
    now: f64,
) -> [Option<MingleError>; 2] {
    let clock = on_clock_event(clock, reply.get("clock"));
    let revoked = on_revoked_received(revoked, reply.get("revoked"), now);
    [clock.err(), revoked.err()]
}

/// Accepts the revocations in another worker's `hello`; our own is ignored. An invalid list is returned as an
/// error inside `Ok`, because the `hello` still has to be answered. `now` is the wall clock, in seconds.
///
/// # Errors
/// When `from_node` is not a string.
pub fn hear(
    hostname: &str,
    arguments: &Map,
    revoked: &mut Revoked,
    now: f64,
) -> Result<Option<MingleError>, MingleError> {
    if from_node(arguments)? == hostname {
        return Ok(None);
    }
    Ok(on_revoked_received(revoked, arguments.get("revoked"), now).err())
}

/// The reply to another worker's `hello`; `None` when it is our own. `now` is the wall clock, in seconds.
///
/// # Errors
/// When `from_node` is not a string.
pub fn answer(
    hostname: &str,
    arguments: &Map,
    clock: &LamportClock,
    revoked: &mut Revoked,
    now: f64,
) -> Result<Option<Value>, MingleError> {
    if from_node(arguments)? == hostname {
        return Ok(None);
    }
    revoked.purge(now);
    let reply = [
        ("revoked", Value::List(revoked.recent().map(Value::from).collect())),
        ("clock", clock.forward().into()),
    ];
    Ok(Some(Map::from_iter(reply).into()))
}

fn from_node(arguments: &Map) -> Result<&str, MingleError> {
    let from = arguments.get("from_node").unwrap_or(&Value::Null);
    from.as_str().ok_or_else(|| wrong("from_node", "str", from))
}

fn on_clock_event(clock: &LamportClock, theirs: Option<&Value>) -> Result<(), MingleError> {
    match theirs {
        Some(Value::Int(value)) if *value > 0 => clock.adjust(value.unsigned_abs()),
        None | Some(Value::Null | Value::Int(_)) => clock.forward(),
        Some(other) => return Err(wrong("clock", "int", other)),
    };
    Ok(())
}

/// Adds another worker's revocations. If there are too many, only the newest, the last in Python's dict, are added.
fn on_revoked_received(revoked: &mut Revoked, theirs: Option<&Value>, now: f64) -> Result<(), MingleError> {
    let ids: Vec<&str> = match theirs {
        None | Some(Value::Null) => return Ok(()),
        Some(Value::Map(ids)) => ids.iter().map(|(id, _)| id).collect(),
        Some(Value::List(ids)) => ids.iter().filter_map(Value::as_str).collect(),
        Some(other) => return Err(wrong("revoked", "dict", other)),
    };
    for id in &ids[ids.len().saturating_sub(REVOKES_MAX)..] {
        revoked.add(id, now);
    }
    Ok(())
}

fn wrong(part: &'static str, wanted: &'static str, found: &Value) -> MingleError {
    MingleError { part, wanted, found: found.type_name() }
}
