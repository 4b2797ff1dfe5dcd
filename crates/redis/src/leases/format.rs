//! Reads the content of a lease, `[message, exchange, routing key]`, and marks its message as redelivered. The
//! message is edited in place, not parsed and written again: whatever a producer has put into it stays as it is.

use bytes::Bytes;
use celeriac_broker::{ABANDONED_AT, Envelope};
use celeriac_protocol::Value;
use celeriac_protocol::codec::{self, Serializer};

use crate::keys::Keys;
use crate::namespace::owner_of;

/// A message on its way back to its queue.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct RequeuedMessage {
    /// The exchange that routes it; empty when the routing key is the queue.
    pub exchange: String,
    pub routing_key: String,
    /// The priority step, which selects one of the queue's lists.
    pub step: u8,
    pub payload: Vec<u8>,
}

/// What is added to a requeued message.
pub(crate) enum Mark {
    /// `headers.redelivered` and `properties.delivery_info.redelivered`, as kombu sets them.
    Redelivered,
    /// The same, and a header with the last sign of life of the dead worker that held it, in seconds since 1970.
    Abandoned(u64),
    /// The message does not count as redelivered. It gets only this header, if one is given.
    Fresh(Option<(&'static str, u32)>),
}

/// Reads a lease and marks its message. `None` when it is not a lease.
pub(crate) fn read(tag: &str, lease: &[u8], keys: &Keys, mark: Mark) -> Option<RequeuedMessage> {
    let inner = lease.strip_prefix(b"[")?;
    // A lease whose tag names an owner is celeriac's. Its message may be invalid JSON, so the end is found by searching
    // backwards for the `suffix`. Python's leases are always valid JSON.
    let end = match owner_of(tag).is_some() {
        true => rfind(inner, b", \"\", \"")?,
        false => skip_value(inner, 0)?,
    };
    let (payload, rest) = inner.split_at_checked(end)?;
    let rest = rest.trim_ascii_start().strip_prefix(b",")?;
    let Value::List(address) = codec::carry_json(&[b"[", rest].concat()).ok()? else { return None };
    let [exchange, routing_key] = address.as_slice() else { return None };
    let properties = member(payload, 0, "properties");
    Some(RequeuedMessage {
        exchange: name(exchange)?,
        routing_key: name(routing_key)?,
        step: keys.step(priority(payload, properties)),
        payload: marked(payload, properties, mark),
    })
}

/// A name as a JSON string.
fn json_string(name: &str) -> Vec<u8> {
    let name = Value::from(name);
    // Encoding a string cannot fail.
    codec::encode(&name, Serializer::Json, None).map(|body| body.data.to_vec()).unwrap_or_default()
}

/// The end of a lease of this queue, after the message: `, "", "QUEUE"]`.
pub(crate) fn suffix(queue: &str) -> Vec<u8> {
    [b", \"\", ", json_string(queue).as_slice(), b"]"].concat()
}

/// kombu takes `None` for an empty name.
fn name(value: &Value) -> Option<String> {
    if value.is_null() { Some(String::new()) } else { value.as_str().map(str::to_owned) }
}

/// The message's priority; `properties` is the position of that object. A worker may requeue a million messages at
/// once, so the message is decoded only if the value is neither `null` nor one digit.
fn priority(payload: &[u8], properties: Option<usize>) -> Option<u8> {
    let start = member(payload, properties?, "priority")?;
    match payload.get(start..skip_value(payload, start)?)? {
        b"null" => None,
        [digit @ b'0'..=b'9'] => Some(digit - b'0'),
        _ => Envelope::decode(Bytes::copy_from_slice(payload)).ok()?.message.properties.priority,
    }
}

/// Inserts the mark as the first member of `headers`, and "redelivered" also into `delivery_info`. An object that
/// already has a member of that name stays unchanged.
fn marked(payload: &[u8], properties: Option<usize>, mark: Mark) -> Vec<u8> {
    let at = |start, name| member(payload, start, name);
    let headers = at(0, "headers");
    let info = properties.and_then(|properties| at(properties, "delivery_info"));
    let (name, value, info) = match mark {
        Mark::Redelivered => ("redelivered", "true".to_owned(), info),
        Mark::Abandoned(time) => return abandoned(&marked(payload, properties, Mark::Redelivered), time),
        Mark::Fresh(Some((name, value))) => (name, value.to_string(), None),
        Mark::Fresh(None) => return payload.to_vec(),
    };
    let mut places: Vec<usize> = [headers, info]
        .into_iter()
        .flatten()
        .filter(|place| payload.get(*place) == Some(&b'{') && at(*place, name).is_none())
        .map(|place| place + 1)
        .collect();
    places.sort_unstable();
    let mut marked = Vec::with_capacity(payload.len() + 60);
    let mut done = 0;
    for place in places {
        let (before, after) = payload.split_at(place);
        marked.extend_from_slice(before.get(done..).unwrap_or_default());
        marked.extend_from_slice(format!("\"{name}\": {value}").as_bytes());
        if after.trim_ascii_start().first() != Some(&b'}') {
            marked.extend_from_slice(b", ");
        }
        done = place;
    }
    marked.extend_from_slice(payload.get(done..).unwrap_or_default());
    marked
}

/// Adds the header [`ABANDONED_AT`], or overwrites that of an earlier death. The message is already marked as
/// redelivered, so `headers` is not empty and the added comma is valid.
fn abandoned(payload: &[u8], time: u64) -> Vec<u8> {
    let edited = || {
        let headers = member(payload, 0, "headers").filter(|at| payload.get(*at) == Some(&b'{'))?;
        let (start, end, text) = match member(payload, headers, ABANDONED_AT) {
            Some(start) => (start, skip_value(payload, start)?, time.to_string()),
            None => (headers + 1, headers + 1, format!("\"{ABANDONED_AT}\": {time}, ")),
        };
        Some([payload.get(..start)?, text.as_bytes(), payload.get(end..)?].concat())
    };
    edited().unwrap_or_else(|| payload.to_vec())
}

/// The position of a member's value in the object that begins at `start`.
fn member(json: &[u8], start: usize, name: &str) -> Option<usize> {
    let mut at = skip_blank(json, start);
    if json.get(at) != Some(&b'{') {
        return None;
    }
    at = skip_blank(json, at + 1);
    while json.get(at) == Some(&b'"') {
        let end = skip_value(json, at)?;
        let key = json.get(at + 1..end - 1)?;
        at = skip_blank(json, end);
        if json.get(at) != Some(&b':') {
            return None;
        }
        at = skip_blank(json, at + 1);
        if key == name.as_bytes() {
            return Some(at);
        }
        at = skip_blank(json, skip_value(json, at)?);
        if json.get(at) != Some(&b',') {
            return None;
        }
        at = skip_blank(json, at + 1);
    }
    None
}

/// The end of the value that begins at `at`.
fn skip_value(json: &[u8], at: usize) -> Option<usize> {
    let (mut depth, mut at) = (0_usize, at);
    loop {
        match *json.get(at)? {
            b'"' => {
                let mut rest = json.get(at + 1..)?;
                loop {
                    rest = match rest {
                        [b'"', ..] => break,
                        [b'\\', _, rest @ ..] | [_, rest @ ..] => rest,
                        [] => return None,
                    };
                }
                at = json.len() - rest.len();
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.checked_sub(1)?,
            b',' | b':' | b' ' | b'\t' | b'\r' | b'\n' => {
                at += 1;
                continue;
            }
            _ => {
                while json.get(at + 1).is_some_and(|byte| !b",:]} \t\r\n".contains(byte)) {
                    at += 1;
                }
            }
        }
        at += 1;
        if depth == 0 {
            return Some(at);
        }
    }
}

/// The position of the first byte at or after `at` that is not white space.
fn skip_blank(json: &[u8], at: usize) -> usize {
    let rest = json.get(at..).unwrap_or_default();
    at + rest.len() - rest.trim_ascii_start().len()
}

fn rfind(text: &[u8], word: &[u8]) -> Option<usize> {
    text.windows(word.len()).rposition(|window| window == word)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Options;

    const PAYLOAD: &str = r#"{"body": "W10=", "content-encoding": "utf-8", "content-type": "application/json", "headers": {"n": 12345678901234567890, "e": [{"__type__": "own", "__value__": 1}], "delivery_info": {"x": "}\"{"}}, "properties": {"priority": 4, "odd": 1e400, "delivery_info": {"exchange": "x", "routing_key": "k"}, "body_encoding": "base64", "delivery_tag": "t"}}"#;

    fn read(tag: &str, lease: &str) -> Option<RequeuedMessage> {
        super::read(tag, lease.as_bytes(), &Keys::new(Options::default(), 0, false), Mark::Redelivered)
    }

    #[test]
    fn a_lease_of_kombu_is_read_and_marked() {
        let lease = format!(r#"[{PAYLOAD} ,"x", "kü\u00fc"]"#);
        let returned = read("ef02543a", &lease).unwrap();
        let marked = PAYLOAD
            .replace(r#""headers": {"#, r#""headers": {"redelivered": true, "#)
            .replace(r#"{"exchange""#, r#"{"redelivered": true, "exchange""#);
        assert_eq!(String::from_utf8(returned.payload.clone()).unwrap(), marked);
        assert_eq!(
            (returned.exchange.as_str(), returned.routing_key.as_str(), returned.step),
            ("x", "küü", 3)
        );
        let again = format!(r#"[{marked}, null, "k"]"#);
        assert_eq!(read("t", &again).unwrap().payload, returned.payload, "it is marked once");
    }

    #[test]
    fn a_message_has_the_time_of_its_last_abandonment() {
        let keys = Keys::new(Options::default(), 0, false);
        let abandon = |payload: &str, time| {
            let lease = format!(r#"[{payload}, "", "q"]"#);
            let message = super::read("celeriac-a.1.2", lease.as_bytes(), &keys, Mark::Abandoned(time));
            String::from_utf8(message.unwrap().payload).unwrap()
        };
        let first = abandon(r#"{"headers": {}}"#, 7);
        assert_eq!(first, r#"{"headers": {"celeriac_abandoned_at": 7, "redelivered": true}}"#);
        assert_eq!(abandon(&first, 100), first.replace('7', "100"));
        assert_eq!(abandon(r#"{"headers": 1}"#, 7), r#"{"headers": 1}"#);
    }

    #[test]
    fn a_lease_of_celeriac_may_hold_anything() {
        for payload in ["nonsense", r#"], "", "q"], "#, "{", "", r#"{"headers": {}, "properties": 7}"#] {
            let queue = String::from_utf8(json_string("q\"ü]")).unwrap();
            let returned = read("celeriac-a.1.2", &format!(r#"[{payload}, "", {queue}]"#)).unwrap();
            assert_eq!((returned.exchange.as_str(), returned.routing_key.as_str()), ("", "q\"ü]"));
            let payload = payload.replace(r#""headers": {"#, r#""headers": {"redelivered": true"#);
            assert_eq!(String::from_utf8(returned.payload).unwrap(), payload);
        }
    }

    #[test]
    fn a_priority_counts_as_it_does_in_a_delivery() {
        for (priority, step) in [("null", 0), ("7", 6), ("10", 9), ("300", 9), (r#""6""#, 6)] {
            let payload = PAYLOAD.replace(r#""priority": 4"#, &format!(r#""priority": {priority}"#));
            assert_eq!(read("t", &format!(r#"[{payload}, "", "q"]"#)).unwrap().step, step, "{priority}");
        }
    }

    #[test]
    fn anything_else_is_refused() {
        for lease in
            ["", "[", "{}", "[{}]", r#"[{}, "x"]"#, r#"[{}, 1, 2]"#, r#"[{"a, "x", "k"]"#, "[}]", "[\"\\"]
        {
            assert_eq!(read("t", lease), None, "{lease}");
            assert_eq!(read("celeriac-a.1.2", lease), None, "{lease}");
        }
    }

    #[test]
    fn a_large_lease_is_read_in_linear_time() {
        let lease = format!(r#"[{{"body": "{}", "properties": {{}}}}, "x", "k"]"#, "\\\"x".repeat(1_000_000));
        assert!(read("t", &lease).is_some() && read("celeriac-a.1.1", &lease).is_none());
    }
}
