use std::borrow::Cow;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use super::{Map, Value};

impl Map {
    /// An empty dict.
    pub fn new() -> Self {
        Map::default()
    }

    /// An empty dict with memory for `capacity` entries.
    pub fn with_capacity(capacity: usize) -> Self {
        Map(Vec::with_capacity(capacity))
    }

    /// Converts text to a key. The names that all messages contain need no allocation.
    pub fn key(text: &str) -> Cow<'static, str> {
        known(text).map_or_else(|| Cow::Owned(text.to_owned()), Cow::Borrowed)
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The value of a key.
    pub fn get(&self, key: &str) -> Option<&Value> {
        self.0.iter().find(|(name, _)| name == key).map(|(_, value)| value)
    }

    /// Sets the value of a key and returns the previous one. A key that exists keeps its position.
    ///
    /// This searches the whole dict. To build a large one, use `FromIterator`.
    pub fn insert(&mut self, key: impl Into<Cow<'static, str>>, value: impl Into<Value>) -> Option<Value> {
        let (key, value) = (key.into(), value.into());
        match self.0.iter_mut().find(|(name, _)| *name == key) {
            Some((_, old)) => Some(std::mem::replace(old, value)),
            None => {
                self.0.push((key, value));
                None
            }
        }
    }

    /// Removes a key and returns its value.
    pub fn remove(&mut self, key: &str) -> Option<Value> {
        let index = self.0.iter().position(|(name, _)| name == key)?;
        Some(self.0.remove(index).1)
    }

    /// The entries in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &Value)> {
        self.0.iter().map(|(key, value)| (key.as_ref(), value))
    }
}

/// Keeps the order of the entries. A repeated key has its first position and its last value, as in Python.
impl<K: Into<Cow<'static, str>>> FromIterator<(K, Value)> for Map {
    fn from_iter<I: IntoIterator<Item = (K, Value)>>(entries: I) -> Self {
        Map::from_entries(entries.into_iter().map(|(key, value)| (key.into(), value)).collect())
    }
}

impl Map {
    /// Like `FromIterator`, but it reuses the vector unless a key is repeated.
    pub(crate) fn from_entries(entries: Vec<(Cow<'static, str>, Value)>) -> Self {
        if is_unique(&entries) {
            return Map(entries);
        }
        let mut places: HashMap<Cow<'static, str>, usize> = HashMap::with_capacity(entries.len());
        let mut unique: Vec<(Cow<'static, str>, Value)> = Vec::with_capacity(entries.len());
        for (key, value) in entries {
            match places.entry(key.clone()) {
                Entry::Occupied(place) => unique[*place.get()].1 = value,
                Entry::Vacant(place) => {
                    place.insert(unique.len());
                    unique.push((key, value));
                }
            }
        }
        Map(unique)
    }
}

/// Whether no key is repeated. Few keys are compared in pairs. Many use a hash set, since a body may have a million.
fn is_unique(entries: &[(Cow<'static, str>, Value)]) -> bool {
    if entries.len() < 32 {
        // A key is compared with the earlier ones only if one of them has the same fingerprint, which is rare.
        let mut seen = [false; 256];
        return entries.iter().enumerate().all(|(at, (key, _))| {
            let may_repeat = std::mem::replace(&mut seen[usize::from(fingerprint(key))], true);
            !may_repeat || entries[..at].iter().all(|(other, _)| other != key)
        });
    }
    let mut seen = HashSet::with_capacity(entries.len());
    entries.iter().all(|(key, _)| seen.insert(key))
}

/// A cheap hash: keys with different fingerprints differ.
fn fingerprint(key: &str) -> u8 {
    let (first, last) = (key.bytes().next().unwrap_or(0), key.bytes().next_back().unwrap_or(0));
    (key.len() as u8).wrapping_mul(37) ^ first ^ last.rotate_left(3)
}

impl IntoIterator for Map {
    type Item = (Cow<'static, str>, Value);
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

/// Ignores the order, as in Python.
impl PartialEq for Map {
    fn eq(&self, other: &Self) -> bool {
        if self.len() != other.len() {
            return false;
        }
        if self.iter().zip(other.iter()).all(|(mine, theirs)| mine == theirs) {
            return true;
        }
        let mut mine: Vec<_> = self.iter().collect();
        let mut theirs: Vec<_> = other.iter().collect();
        mine.sort_by_key(|(key, _)| *key);
        theirs.sort_by_key(|(key, _)| *key);
        mine == theirs
    }
}

macro_rules! known {
    ($($length:literal: $($name:literal)*,)*) => {
        /// The names in task messages and their envelopes, signatures, results, events and control requests. They are grouped by
        /// length because that is faster.
        fn known(text: &str) -> Option<&'static str> {
            match text.len() {
                $($length => match text {
                    $($name => Some($name),)*
                    _ => None,
                },)*
                _ => None,
            }
        }

        #[cfg(test)]
        const KNOWN: &[&str] = &[$($($name),*),*];
    };
}

known! {
    2: "id",
    3: "eta" "pid",
    4: "body" "lang" "task" "args" "uuid" "name" "type" "freq",
    5: "group" "chain" "chord" "clock" "queue",
    6: "active" "method" "sw_ver" "sw_sys" "ticket" "shadow" "origin" "stamps" "kwargs" "status" "result",
    7: "headers" "loadavg" "pattern" "matcher" "runtime" "expires" "retries" "root_id" "options" "task_id",
    8: "priority" "celeriac" "exchange" "sw_ident" "argsrepr" "errbacks" "reply_to" "children" "__type__" "hostname",
    9: "arguments" "processed" "timestamp" "utcoffset" "exception" "timelimit" "parent_id" "callbacks" "immutable" "traceback" "date_done" "__value__",
    10: "kwargsrepr" "properties",
    11: "destination" "routing_key" "group_index" "compression",
    12: "subtask_type" "content-type" "delivery_tag",
    13: "ignore_result" "body_encoding" "delivery_info" "delivery_mode",
    14: "correlation_id",
    15: "stamped_headers",
    16: "content-encoding",
    21: "replaced_task_nesting",
}

#[cfg(test)]
#[test]
fn known_keys_are_not_allocated() {
    for name in KNOWN {
        assert!(matches!(Map::key(name), Cow::Borrowed(key) if key == *name), "{name}");
    }
    assert!(matches!(Map::key("x-mine"), Cow::Owned(key) if key == "x-mine"));
}

#[cfg(test)]
#[test]
fn a_repeated_key_is_told_from_a_similar_one() {
    let map =
        |keys: &[&'static str]| keys.iter().zip(0..).map(|(key, at)| (*key, Value::Int(at))).collect::<Map>();
    assert_eq!(map(&["abc", "axc", ""]).len(), 3);
    let repeated = map(&["abc", "", "axc", "abc", ""]);
    assert_eq!((repeated.len(), repeated.get("abc")), (3, Some(&Value::Int(3))));
}
