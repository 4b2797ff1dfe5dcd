//! A *record* sums up a series of remote control requests for workers that start later: the revoked ids and *stamps*
//! (values of stamped headers), within Celery's limits, and the paused queues.
//!
//! A record is itself written as one request, [`RECORD`], so it is stored and signed like any command.

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use celeriac_protocol::control::Request;
use celeriac_protocol::control::commands::PAUSING;
use celeriac_protocol::revoked::is_random_id;
use celeriac_protocol::{Map, Revoked, Value};
use xxhash_rust::xxh3::xxh3_64;

use crate::control::request::is_broadcast;
use crate::control::revoke::{ids, valid_stamps};
use crate::request::revokes::{Revokes, SIZE, STAMPS, items, json};
use crate::settings::Settings;
use crate::shared::{Consumer, note_pause};

/// The method that undoes the revokes of the ids in `task_id`, or of all ids if that argument is missing.
pub(super) const FORGET: &str = "celeriac_forget_revokes";
/// The method that carries a record: `ids` with their `times`, `stamps` as `[header, JSON value, time]`, and `pauses`.
pub(super) const RECORD: &str = "celeriac_kept_revokes";

/// The most bytes of ids in a request. With a signature, it still fits RabbitMQ's 16 MiB.
const MAX_ID_BYTES: usize = 6 << 20;
/// What the time and the punctuation add to an id.
const BYTES_BESIDE_ID: usize = 16;

/// Which of the kept revokes a starting worker applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// Only random ids, the default. Apps reuse ids such as `nightly` and stamps, and rely on a restart to end their
    /// revokes.
    RandomIds,
    /// All ids, on a broker that marks revoked tasks as it delivers them anyway. The worker still needs the ids for
    /// tasks that come from the limit store.
    Ids,
    /// Ids and stamps, with `celeriac_keep_revokes`.
    All,
}

impl Extent {
    pub(super) fn of(consumer: &Consumer) -> Self {
        if consumer.app.config.celeriac_keep_revokes == Some(true) {
            Extent::All
        } else if consumer.broker.transport.quirks().flags_revoked {
            Extent::Ids
        } else {
            Extent::RandomIds
        }
    }
}

/// Times are seconds since 1970.
pub(super) struct Record {
    extent: Extent,
    ids: Revoked,
    /// The time of each revoked stamp, by header and JSON value. Unlike a worker's own stamps these expire, because no
    /// restart ends them.
    stamps: HashMap<(String, Bytes), f64>,
    /// Whether each queue is paused. A resumed one stays, for workers that have missed the command.
    pub pauses: BTreeMap<String, bool>,
}

/// A hash that is the same for equal sets of ids, whatever their order.
pub(super) fn digest(ids: &Revoked) -> String {
    format!("{:x}", ids.iter().fold(0, |digest, (id, _)| digest ^ xxh3_64(id.as_bytes())))
}

/// The queue that a request pauses or resumes for all workers, and whether it pauses it.
pub(super) fn pause_in(request: &Request) -> Option<(&str, bool)> {
    let queue = request.arguments.get("queue")?.as_str()?;
    let is_pause = PAUSING.contains(&&*request.method) && is_broadcast(request);
    is_pause.then_some((queue, request.method == "pause_queue"))
}

pub(super) fn request(method: &str, arguments: impl IntoIterator<Item = (&'static str, Value)>) -> Request {
    Request { method: method.to_owned(), arguments: Map::from_iter(arguments), ..Request::default() }
}

impl Record {
    pub(super) fn new(settings: &Settings, extent: Extent) -> Self {
        let mut ids = Revoked::new(settings.revokes_max, settings.revoke_expires.as_secs_f64());
        ids.keep_random_ids(); // UUIDs do not expire, and leave only when the set is full
        Record { extent, ids, stamps: HashMap::new(), pauses: BTreeMap::new() }
    }

    /// Carries out a request that was sent at `time`. Returns whether it concerns the record.
    pub(super) fn apply(&mut self, request: Request, time: f64, now: f64) -> bool {
        if let Some((queue, is_paused)) = pause_in(&request) {
            return note_pause(&mut self.pauses, queue, is_paused);
        }
        let is_for_all = is_broadcast(&request);
        let mut arguments = request.arguments;
        let mut take = |name| arguments.remove(name).unwrap_or_default();
        match &*request.method {
            // A revoke for only some workers can count too, since mingle would spread its ids. Stamps never spread.
            "revoke" | "terminate" if is_for_all || self.extent == Extent::All => {
                ids(take("task_id")).iter().flatten().for_each(|id| self.add_id(id, time, now));
            }
            "revoke_by_stamped_headers" if is_for_all => {
                let headers = valid_stamps(take("headers")).unwrap_or_default();
                for (header, values) in headers.iter() {
                    for value in items(values).iter().filter_map(json) {
                        self.add_stamp(header, value, time.min(now));
                    }
                }
            }
            FORGET => {
                let named = take("task_id");
                let all = || self.ids.iter().map(|(id, _)| id.to_owned()).collect();
                let forgotten = if named.is_null() { all() } else { ids(named).unwrap_or_default() };
                forgotten.iter().for_each(|id| self.ids.remove(id));
            }
            RECORD => {
                self.merge([take("ids"), take("times"), take("stamps")], now);
                for (queue, is_paused) in take("pauses").as_map().iter().flat_map(|pauses| pauses.iter()) {
                    note_pause(&mut self.pauses, queue, is_paused.is_true());
                }
            }
            _ => return false,
        }
        // A purge sorts all stamps, so it waits for twice their limit.
        if self.stamps.len() > 2 * STAMPS {
            self.purge(now);
        }
        true
    }

    fn merge(&mut self, [ids, times, stamps]: [Value; 3], now: f64) {
        for (id, time) in items(&ids).iter().zip(items(&times)) {
            if let Some((id, time)) = id.as_str().zip(time.as_f64()) {
                self.add_id(id, time, now);
            }
        }
        for stamp in items(&stamps) {
            if let [Value::String(header), Value::String(value), time] = items(stamp)
                && let Some(time) = time.as_f64()
            {
                self.add_stamp(header, value.clone().into(), time.min(now));
            }
        }
    }

    /// Adds an id, or renews it if `time` is later. A time in the future is due to another machine's clock, and counts
    /// as now.
    fn add_id(&mut self, id: &str, time: f64, now: f64) {
        // This `stamp` is the time of the revoke, and no stamped header.
        if self.ids.stamp(id).is_none_or(|known| known < time) {
            self.ids.remove(id);
            self.ids.add_aged(id, (now - time).max(0.0), now);
        }
    }

    fn add_stamp(&mut self, header: &str, value: Bytes, time: f64) {
        if header.len() <= SIZE && value.len() <= SIZE {
            let known = self.stamps.entry((header.to_owned(), value)).or_insert(time);
            *known = known.max(time);
        }
    }

    /// Removes what has expired, and the oldest stamps beyond their limit.
    pub(super) fn purge(&mut self, now: f64) {
        self.ids.purge(now);
        let mut stamps: Vec<_> = self.stamps.drain().collect();
        stamps.retain(|(_, time)| now < time + self.ids.expires());
        stamps.sort_by(|(_, one), (_, other)| other.total_cmp(one));
        self.stamps.extend(stamps.into_iter().take(STAMPS));
    }

    pub(super) fn digest(&self) -> String {
        digest(&self.ids)
    }

    /// The record as one request, which has the same effect as all requests so far.
    pub(super) fn whole(&self) -> Request {
        let mut bytes = 0;
        let newest = self.ids.iter().rev().take_while(|(id, _)| {
            bytes += id.len() + BYTES_BESIDE_ID;
            bytes <= MAX_ID_BYTES
        });
        let (ids, times): (Vec<_>, Vec<_>) = newest.map(|(id, time)| (id.into(), seconds(time))).unzip();
        if ids.len() < self.ids.len() {
            let (kept, all) = (ids.len(), self.ids.len());
            tracing::warn!("The broker keeps only the newest {kept} of {all} revoked ids");
        }
        let mut whole = self.without_ids();
        whole.arguments.insert("ids", Value::List(ids));
        whole.arguments.insert("times", Value::List(times));
        whole
    }

    /// Like [`whole`](Self::whole), for a worker that has the ids already.
    pub(super) fn without_ids(&self) -> Request {
        let pauses: Map =
            self.pauses.iter().map(|(queue, is_paused)| (queue.clone(), Value::from(*is_paused))).collect();
        request(RECORD, [("stamps", self.stamps()), ("pauses", pauses.into())])
    }

    fn stamps(&self) -> Value {
        let stamp = |((header, value), time): (&(String, Bytes), &f64)| {
            let value = String::from_utf8_lossy(value).into_owned();
            Value::List(vec![header.as_str().into(), value.into(), seconds(*time)])
        };
        Value::List(self.stamps.iter().map(stamp).collect())
    }

    /// Gives a worker the revokes of its [`Extent`]. The record keeps the others too, for workers with another setting.
    pub(super) fn give_to(&mut self, revokes: &Revokes, now: f64) {
        self.purge(now);
        if !self.ids.is_empty() {
            revokes.change_ids(|known| {
                let ids =
                    self.ids.iter().filter(|(id, _)| self.extent != Extent::RandomIds || is_random_id(id));
                ids.for_each(|(id, time)| _ = known.add_aged(id, (now - time).max(0.0), now));
            });
        }
        if !self.stamps.is_empty() && self.extent == Extent::All {
            revokes.add_stamps(self.stamps.keys().cloned());
        }
    }
}

fn seconds(time: f64) -> Value {
    Value::Int(time as i64)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use celeriac_protocol::control::commands::REVOKING;

    use super::*;

    const NOW: f64 = 1e9;

    fn record() -> Record {
        let revoke_expires = Duration::from_secs(100);
        Record::new(&Settings { revokes_max: 3, revoke_expires, ..Settings::default() }, Extent::All)
    }

    fn revoke(id: &str) -> Request {
        request("revoke", [("task_id", id.into())])
    }

    fn stamp(value: &str) -> Request {
        request(REVOKING[2], [("headers", Map::from_iter([("batch", value.into())]).into())])
    }

    /// The ids and the number of stamps that a worker gets from its snapshot at this time.
    fn read(record: &Record, now: f64) -> (Vec<String>, usize) {
        let (mut copy, revokes) = (self::record(), Revokes::new(10, 100.0));
        copy.apply(record.whole(), now, now);
        copy.give_to(&revokes, now);
        (revokes.all(), revokes.stamps().values().map(|values| values.len()).sum())
    }

    #[test]
    fn revokes_keep_their_age_and_the_newest_fill_the_limit() {
        let mut record = record();
        for (request, age) in
            [(stamp("x"), 60.0), (stamp("y"), 0.0), (revoke("a"), 90.0), (revoke("b"), 80.0)]
        {
            assert!(record.apply(request, NOW - age, NOW));
        }
        for (id, age) in [("c", 70.0), ("d", 60.0), ("b", 10.0), ("b", 200.0)] {
            record.apply(revoke(id), NOW - age, NOW);
        }
        assert_eq!(read(&record, NOW), (vec!["c".into(), "d".into(), "b".into()], 2));
        assert_eq!(read(&record, NOW + 50.0), (vec!["b".into()], 1));
    }

    #[test]
    fn by_default_only_random_ids_for_all_workers_count_however_old_they_are() {
        let [old, for_one] = [1, 2].map(|number| format!("5f0c9a1e-7b3d-4c62-9e48-{number:012}"));
        let mut record = Record { extent: Extent::RandomIds, ..record() };
        let named = Request { destination: Some(vec!["one@host".to_owned()]), ..revoke(&for_one) };
        record.apply(revoke(&old), NOW - 1e6, NOW);
        [revoke("nightly"), stamp("x"), named]
            .into_iter()
            .for_each(|request| _ = record.apply(request, NOW, NOW));
        let revokes = Revokes::new(10, 100.0).lasting(Default::default(), true);
        record.give_to(&revokes, NOW);
        assert_eq!((revokes.all(), revokes.stamps().len()), (vec![old], 0));
    }

    #[test]
    fn a_snapshot_has_the_last_word_on_each_queue() {
        let (mut record, mut copy) = (record(), record());
        for (method, queue) in [(PAUSING[0], "a"), (PAUSING[0], "b"), (PAUSING[1], "a")] {
            assert!(record.apply(request(method, [("queue", queue.into())]), 0.0, NOW));
        }
        copy.apply(record.whole(), NOW, NOW);
        assert_eq!(Vec::from_iter(copy.pauses), [("a".to_owned(), false), ("b".to_owned(), true)]);
    }

    #[test]
    fn a_clock_that_is_ahead_makes_no_revoke_last_longer() {
        let mut record = record();
        [revoke("a"), stamp("x")].into_iter().for_each(|request| _ = record.apply(request, 2.0 * NOW, NOW));
        assert_eq!([read(&record, NOW).0.len(), read(&record, NOW).1], [1, 1]);
        assert_eq!(read(&record, NOW + 100.0), (vec![], 0));
    }

    #[test]
    fn ids_are_forgotten_by_name_or_all_at_once() {
        let mut record = record();
        for request in [revoke("a"), revoke("b"), request(FORGET, [("task_id", "a".into())])] {
            record.apply(request, NOW, NOW);
        }
        assert_eq!(read(&record, NOW).0, ["b"]);
        [request(FORGET, []), revoke("c")]
            .into_iter()
            .for_each(|request| _ = record.apply(request, NOW, NOW));
        assert_eq!(read(&record, NOW).0, ["c"]);
    }

    #[test]
    fn a_stamp_for_some_workers_and_odd_requests_have_no_effect() {
        let mut record = record();
        let for_one = Request { destination: Some(vec!["one@host".to_owned()]), ..stamp("x") };
        assert!(!record.apply(for_one, NOW, NOW) && !record.apply(request("ping", []), NOW, NOW));
        let odd = [Value::Null, Value::Float(f64::NAN), Map::new().into(), Value::List(vec![Value::Null])];
        for value in odd {
            for method in [REVOKING[2], RECORD] {
                let arguments = ["headers", "ids", "times", "stamps"].map(|name| (name, value.clone()));
                record.apply(request(method, arguments), NOW, NOW);
            }
        }
        assert_eq!(read(&record, NOW), (vec![], 0));
    }
}
