//! Entries as a table and as JSON.

use std::collections::BTreeSet;

use celeriac_beat::operations::Listed;
use celeriac_beat::time::{SECOND, Time, iso, seconds};
use celeriac_protocol::codec::{self, Serializer};
use celeriac_protocol::{Map, Value};

use crate::cli::console::clean;

pub(super) fn json(entries: &[Listed]) -> String {
    let object = |entry: &Listed| {
        let record = &entry.record;
        let count = |count: u64| Value::from(count);
        let fields = [
            ("app", entry.app.as_str().into()),
            ("id", entry.id.as_str().into()),
            ("name", record.name.as_str().into()),
            ("task", record.task.as_str().into()),
            ("queue", entry.queue().into()),
            ("schedule", record.schedule.as_str().into()),
            ("state", entry.state().into()),
            ("paused", record.paused.into()),
            ("last_run", record.last.map(iso).into()),
            ("next_run", entry.next_run().map(iso).into()),
            ("lateness", record.last.map(|_| seconds(record.late)).into()),
            ("runs", count(record.runs)),
            ("missed", count(record.missed)),
            ("error", record.error.clone().into()),
            ("requested_task_id", entry.requested_task_id().into()),
        ];
        Value::from(Map::from_iter(fields))
    };
    let json = codec::encode(&Value::List(entries.iter().map(object).collect()), Serializer::Json, None);
    json.map(|json| String::from_utf8_lossy(&json.data).into_owned()).unwrap_or_default()
}

pub(super) fn table(entries: &[Listed]) -> String {
    if entries.is_empty() {
        return "No periodic tasks. They are listed once `beat` or `worker -B` has run.".to_owned();
    }
    let time = |time: Option<Time>| time.map_or_else(|| "-".to_owned(), |time| iso(time - time % SECOND));
    let row = |entry: &Listed| {
        let record = entry.record.clone();
        let state =
            entry.state().to_owned() + &record.error.map(|error| format!(": {error}")).unwrap_or_default();
        let (runs, missed) = (record.runs.to_string(), record.missed.to_string());
        let (app, id, last, next) =
            (entry.app.clone(), entry.id.clone(), time(record.last), time(entry.next_run()));
        let queue = entry.queue().unwrap_or("-").to_owned();
        [app, id, queue, record.name, record.task, record.schedule, last, next, runs, missed, state]
            .map(|cell| clean(&cell).replace(['\n', '\t'], " "))
    };
    let head =
        ["app", "id", "queue", "name", "task", "schedule", "last run", "next run", "runs", "missed", "state"];
    let rows: Vec<_> = [head.map(str::to_owned)].into_iter().chain(entries.iter().map(row)).collect();
    let distinct = |column: usize| rows.iter().skip(1).map(|row| &row[column]).collect::<BTreeSet<_>>().len();
    // The app, the id and the queue are only shown where they tell entries apart.
    let has_namesakes = distinct(3) < entries.len();
    let is_shown = [distinct(0) > 1, has_namesakes, has_namesakes && distinct(2) > 1];
    let columns = (0..head.len()).filter(|column| is_shown.get(*column) != Some(&false));
    let widths: Vec<_> = columns
        .map(|column| (column, rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0).min(60)))
        .collect();
    let line = |row: &[String; 11]| {
        let cells = widths.iter().map(|(column, width)| format!("{:width$}", row[*column]));
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}
