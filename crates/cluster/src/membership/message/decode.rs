//! Reads the messages of celeriac's gossip from received dicts, within the bounds of `limits.rs`. `message.rs` explains
//! their fields. Each function for a single value returns `None` if that is invalid.

#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::sync::Arc;

use celeriac_protocol::{Map, Value};

use super::{Beat, Change, Compare, Elected, Message, MessageError, Revokes, Snapshot, Stand};
use crate::membership::limits::{
    BUCKETS, INTERVALS, MAX_BEAT_INTERVAL, MAX_CLOCK, MAX_COUNT, MAX_DEPARTURES, MAX_HOSTNAME, MAX_ID,
    MAX_MEMBERS, MAX_TEXT, MAX_WATCHERS, PAGE,
};
use crate::membership::member::{Departure, Member, MemberChange, Reason};
use crate::node_id::NodeId;

/// The most bytes of `HOSTNAME.PID`.
const MAX_NAME: usize = 600;

impl Message {
    /// Reads a decoded body. Unknown keys are ignored, and so are further items at the end of a list, because
    /// later versions may add them.
    ///
    /// # Errors
    /// When a required field is absent or out of its bounds.
    pub fn read(value: &Value) -> Result<Self, MessageError> {
        let map = value.as_map().ok_or_else(|| MessageError::NoDict(value.type_name()))?;
        let fields = |kind| Fields { kind, map };
        Ok(match map.get("type").and_then(Value::as_str) {
            Some("beat") => Message::Beat(beat(&fields("beat"))?),
            Some("change") => Message::Change(change(&fields("change"))?),
            Some("snapshot") => Message::Snapshot(snapshot(&fields("snapshot"))?),
            Some("ask") => Message::Ask { node: fields("ask").read("node", node)? },
            Some("probe") => Message::Probe { node: fields("probe").read("node", node)? },
            Some("compare") => Message::Compare(compare(&fields("compare"))?),
            Some("revokes") => Message::Revokes(revokes(&fields("revokes"))?),
            Some("delta") => Message::Delta { ids: fields("delta").read("ids", ids)? },
            Some("stand") => Message::Stand(stand(&fields("stand"))?),
            Some("elected") => Message::Elected(elected(&fields("elected"))?),
            _ => return Err(MessageError::Unknown),
        })
    }
}

/// The fields of a message, with its type for error messages.
struct Fields<'a> {
    kind: &'static str,
    map: &'a Map,
}

impl Fields<'_> {
    fn read<T>(
        &self,
        field: &'static str,
        read: impl FnOnce(&Value) -> Option<T>,
    ) -> Result<T, MessageError> {
        let value = self.map.get(field).and_then(read);
        value.ok_or(MessageError::Field { kind: self.kind, field })
    }
}

fn beat(fields: &Fields<'_>) -> Result<Beat, MessageError> {
    let lead = fields.read("node", node)?;
    let begins_with_leader = |watchers: &Vec<NodeId>| watchers.first() == Some(&lead);
    Ok(Beat {
        node: lead,
        hostname: fields.read("hostname", hostname)?,
        term: fields.read("term", count)?,
        seq: fields.read("seq", count)?,
        interval: fields.read("interval", interval)?.min(MAX_BEAT_INTERVAL),
        version: fields.read("version", count)?,
        size: fields.read("size", |value| size(value).filter(|size| *size <= MAX_MEMBERS))?,
        digest: fields.read("digest", hex)?,
        watchers: fields
            .read("watchers", |value| list(value, MAX_WATCHERS, node).filter(begins_with_leader))?,
        sure: fields.read("sure", Value::as_bool)?,
        revoked: fields.read("revoked", hex)?,
        clock: fields.read("clock", clock)?,
    })
}

fn change(fields: &Fields<'_>) -> Result<Change, MessageError> {
    let steps = fields.read("steps", |value| {
        list(value, MAX_MEMBERS, member_change).filter(|steps: &Vec<MemberChange>| !steps.is_empty())
    })?;
    let covers_all_steps = |version: &u64| *version >= steps.len() as u64;
    Ok(Change {
        node: fields.read("node", node)?,
        term: fields.read("term", count)?,
        version: fields.read("version", |value| count(value).filter(covers_all_steps))?,
        steps,
    })
}

fn snapshot(fields: &Fields<'_>) -> Result<Snapshot, MessageError> {
    Ok(Snapshot {
        node: fields.read("node", node)?,
        term: fields.read("term", count)?,
        version: fields.read("version", count)?,
        members: fields.read("members", members)?,
        departures: fields.read("departures", |value| list(value, MAX_DEPARTURES, departure))?,
    })
}

fn compare(fields: &Fields<'_>) -> Result<Compare, MessageError> {
    let has_all_buckets = |buckets: &Vec<u64>| buckets.len() == BUCKETS;
    Ok(Compare {
        node: fields.read("node", node)?,
        starts: fields.read("starts", Value::as_bool)?,
        buckets: fields.read("buckets", |value| list(value, BUCKETS, hex).filter(has_all_buckets))?,
        clock: fields.read("clock", clock)?,
    })
}

fn revokes(fields: &Fields<'_>) -> Result<Revokes, MessageError> {
    let bucket = |value: &Value| size(value).filter(|bucket| *bucket < BUCKETS);
    let are_unique = |buckets: &Vec<usize>| is_unique(buckets.iter());
    Ok(Revokes {
        buckets: fields.read("buckets", |value| list(value, BUCKETS, bucket).filter(are_unique))?,
        ids: fields.read("ids", ids)?,
        last: fields.read("last", Value::as_bool)?,
        strangers: fields.read("strangers", Value::as_bool)?,
        clock: fields.read("clock", clock)?,
    })
}

fn stand(fields: &Fields<'_>) -> Result<Stand, MessageError> {
    Ok(Stand {
        node: fields.read("node", node)?,
        id: fields.read("id", id)?,
        topic: fields.read("topic", |value| text(value, MAX_ID))?,
        clock: fields.read("clock", clock)?,
        name: fields.read("name", name)?,
        again: fields.read("again", Value::as_bool)?,
    })
}

fn elected(fields: &Fields<'_>) -> Result<Elected, MessageError> {
    Ok(Elected {
        node: fields.read("node", node)?,
        id: fields.read("id", id)?,
        leader: fields.read("leader", name)?,
        clock: fields.read("clock", clock)?,
    })
}

fn member_change(value: &Value) -> Option<MemberChange> {
    match value.as_list()? {
        [word, joined, ..] if word.as_str() == Some("joined") => Some(MemberChange::Joined(member(joined)?)),
        [word, hostname, incarnation, ..] => Some(MemberChange::Gone(gone(word, hostname, incarnation)?)),
        _ => None,
    }
}

fn departure(value: &Value) -> Option<(u64, Departure)> {
    let [version, reason, hostname, incarnation, ..] = value.as_list()? else { return None };
    Some((count(version)?, gone(reason, hostname, incarnation)?))
}

fn gone(word: &Value, name: &Value, incarnation: &Value) -> Option<Departure> {
    let reason = match word.as_str()? {
        "left" => Reason::Left,
        "lost" => Reason::Lost,
        _ => return None,
    };
    Some(Departure { hostname: hostname(name)?, incarnation: whole(incarnation)?, reason })
}

/// A list of members that is in the order of their numbers and has each hostname once.
fn members(value: &Value) -> Option<Vec<Arc<Member>>> {
    let members = list(value, MAX_MEMBERS, member)?;
    let in_order = members.is_sorted_by(|one, next| one.number < next.number);
    let unique = is_unique(members.iter().map(|member| &member.hostname));
    (in_order && unique).then_some(members)
}

fn member(value: &Value) -> Option<Arc<Member>> {
    let [number, name, incarnation, node_id, pid, freq, sw_ident, sw_ver, sw_sys, ..] = value.as_list()?
    else {
        return None;
    };
    Some(Arc::new(Member {
        number: count(number)?,
        hostname: hostname(name)?,
        incarnation: whole(incarnation)?,
        node: option(node_id, node)?,
        pid: option(pid, Value::as_i64)?,
        freq: interval(freq)?,
        sw_ident: short(sw_ident)?,
        sw_ver: short(sw_ver)?,
        sw_sys: short(sw_sys)?,
    }))
}

/// Revoked task ids, each with its age in seconds.
fn ids(value: &Value) -> Option<Vec<(String, f64)>> {
    list(value, PAGE, |value| {
        let [revoked, age, ..] = value.as_list()? else { return None };
        let age = age.as_f64().filter(|age| age.is_finite() && *age >= 0.0)?;
        Some((id(revoked)?, age))
    })
}

fn list<T>(value: &Value, limit: usize, read: impl Fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    let items = value.as_list().filter(|items| items.len() <= limit)?;
    items.iter().map(read).collect()
}

fn option<'a, T>(value: &'a Value, read: impl FnOnce(&'a Value) -> Option<T>) -> Option<Option<T>> {
    if value.is_null() { Some(None) } else { read(value).map(Some) }
}

fn is_unique<T: Eq + std::hash::Hash>(mut items: impl Iterator<Item = T>) -> bool {
    let mut seen = HashSet::new();
    items.all(|item| seen.insert(item))
}

fn node(value: &Value) -> Option<NodeId> {
    value.as_str().and_then(NodeId::parse)
}

/// A digest, which is written like a node id.
fn hex(value: &Value) -> Option<u64> {
    node(value).map(|node| node.0)
}

/// Any integer that is not negative. An *incarnation*, which identifies a process, may be any process id.
fn whole(value: &Value) -> Option<u64> {
    u64::try_from(value.as_i64()?).ok()
}

fn count(value: &Value) -> Option<u64> {
    whole(value).filter(|count| *count <= MAX_COUNT)
}

fn size(value: &Value) -> Option<usize> {
    usize::try_from(value.as_i64()?).ok()
}

fn clock(value: &Value) -> Option<u64> {
    whole(value).map(|clock| clock.min(MAX_CLOCK))
}

/// Seconds between two heartbeats or beats.
fn interval(value: &Value) -> Option<f64> {
    let seconds = value.as_f64().filter(|seconds| seconds.is_finite())?;
    Some(seconds.clamp(*INTERVALS.start(), *INTERVALS.end()))
}

fn hostname(value: &Value) -> Option<Arc<str>> {
    let text = value.as_str().filter(|text| !text.is_empty() && text.len() <= MAX_HOSTNAME)?;
    Some(text.into())
}

fn id(value: &Value) -> Option<String> {
    text(value, MAX_ID).filter(|id| !id.is_empty())
}

fn name(value: &Value) -> Option<String> {
    text(value, MAX_NAME)
}

fn text(value: &Value, limit: usize) -> Option<String> {
    value.as_str().filter(|text| text.len() <= limit).map(str::to_owned)
}

/// A text that may be null. One that is too long counts as null.
fn short(value: &Value) -> Option<Option<Arc<str>>> {
    let text = option(value, |value| value.as_str())?;
    Some(text.filter(|text| text.len() <= MAX_TEXT).map(Arc::from))
}
