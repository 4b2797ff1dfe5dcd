//! Writes in the format of `sql/results/writes.sql`.

use celeriac_broker::commit::Batch;
use celeriac_protocol::codec::{self, Serializer};
use celeriac_protocol::{Map, TaskMeta, Value};

use super::connection::storable;
use crate::stores::shared::groups;
use crate::{ChordPart, Details, Error, Report, Settings};

/// As for a message of the broker. The server would close the connection at twice as much.
const MAX_SIZE: usize = 512 << 20;

pub(super) struct Write {
    /// The task, group or part that it is about.
    pub(super) id: String,
    /// The chord in which it counts that part.
    pub(super) chord: Option<String>,
    /// A batch with only this write.
    pub(super) batch: Batch,
}

impl Write {
    /// `report` is given if a worker stores the state of a task that it has received.
    pub(super) fn state(
        meta: &TaskMeta,
        report: Option<Report<'_>>,
        settings: &Settings,
    ) -> Result<Self, Error> {
        let mut facts = expiring(settings);
        facts.insert("state", storable(meta.state.name()));
        if let Some(queue) = report.and_then(|report| report.queue) {
            facts.insert("queue", storable(queue));
        }
        if report.is_some_and(|report| report.is_delayed) {
            facts.insert("is_delayed", true);
        }
        let details = match (report, meta.exception()) {
            (Some(report), exception) => Details::reported(&report).with_error(exception).into_json(),
            (None, None) => Vec::new(),
            (None, exception) => {
                facts.insert("adds_details", true);
                Details::default().with_error(exception).into_json()
            }
        };
        Self::new("state", &meta.id, facts, &details, &settings.encode_compressed(meta)?)
    }

    pub(super) fn forget(id: &str) -> Result<Self, Error> {
        Self::new("forget", id, Map::new(), &[], &[])
    }

    pub(super) fn group(id: &str, results: &Value, settings: &Settings) -> Result<Self, Error> {
        Self::new("group", id, expiring(settings), &[], &groups::encode(settings, id, results)?)
    }

    pub(super) fn chord(group: &str, size: usize, settings: &Settings) -> Result<Self, Error> {
        let mut facts = expiring(settings);
        facts.insert("opens", true);
        facts.insert("size", i64::try_from(size).unwrap_or(i64::MAX));
        Self::new("chord", group, facts, &[], &[])
    }

    pub(super) fn part(part: &ChordPart<'_>, settings: &Settings) -> Result<Self, Error> {
        let (mut facts, chord) = (expiring(settings), storable(part.group));
        facts.insert("chord", chord.as_str());
        facts.insert("index", part.index);
        let fields = [
            ("task_id", part.id.into()),
            ("status", part.state.name().into()),
            ("result", part.result.clone()),
        ];
        let body = settings.encode_value(part.id, &Value::Map(Map::from_iter(fields)))?;
        let id = part.index.map_or_else(|| part.id.to_owned(), |index| format!("{}/{index}", part.id));
        Ok(Write { chord: Some(chord), ..Self::new("part", &id, facts, &[], &body)? })
    }

    pub(super) fn chord_done(group: &str, settings: &Settings) -> Result<Self, Error> {
        Self::new("chord_done", group, expiring(settings), &[], &[])
    }

    fn new(kind: &str, id: &str, mut facts: Map, envelope: &[u8], body: &[u8]) -> Result<Self, Error> {
        let size = envelope.len() + body.len();
        if size > MAX_SIZE {
            return Err(Error::encode(id, format!("it has {size} bytes, and the limit is {MAX_SIZE}")));
        }
        let name = storable(id);
        facts.insert("write", kind);
        facts.insert("id", name.as_str());
        facts.insert("envelope", envelope.len() as i64);
        facts.insert("body", body.len() as i64);
        let json = codec::encode(&Value::Map(facts), Serializer::Json, None);
        let (json, mut batch) = (json.map_err(|error| Error::encode(id, error))?, Batch::default());
        batch.push(&String::from_utf8_lossy(&json.data), envelope, body);
        Ok(Write { id: name, chord: None, batch })
    }
}

/// The facts with the lifetime of a result.
fn expiring(settings: &Settings) -> Map {
    let mut facts = Map::with_capacity(8);
    facts.insert("expires", settings.expires().map(|expires| expires.as_secs_f64()));
    facts
}
