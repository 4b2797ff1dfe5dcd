//! Prints the entries of a schedule, its periodic tasks, as a table or as JSON.

use std::collections::BTreeSet;

use celeriac_beat::operations::Listed;
use celeriac_beat::time::{SECOND, Time, iso, seconds};
use celeriac_protocol::codec::{self, Serializer};
use celeriac_protocol::{Map, Value};

use crate::cli::console::clean;
use crate::cli::table::{Align, align_columns};

/// A longer cell does not widen its column.
const MAX_WIDTH: usize = 60;

pub(super) fn json(entries: &[Listed]) -> String {
    let object = |entry: &Listed| {
        let record = &entry.record;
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
            ("runs", record.runs.into()),
            ("missed", record.missed.into()),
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
    let rows: Vec<_> = entries.iter().map(row).collect();
    let distinct = |column: usize| rows.iter().map(|row| &row[column]).collect::<BTreeSet<_>>().len();
    let [apps, _, queues, names] = [0, 1, 2, 3].map(distinct); // the first four columns of `head`
    // The app, the id and the queue are only shown where they tell entries apart.
    let is_shown = |title: &str| match title {
        "app" => apps > 1,
        "id" => names < rows.len(),
        "queue" => names < rows.len() && queues > 1,
        _ => true,
    };
    let shown = |row: &[String; 11]| {
        row.iter().zip(head).filter(|(_, title)| is_shown(title)).map(|(cell, _)| cell.clone()).collect()
    };
    let table: Vec<_> = [&head.map(str::to_owned)].into_iter().chain(&rows).map(shown).collect();
    align_columns(&table, Align::Left, MAX_WIDTH).join("\n")
}
