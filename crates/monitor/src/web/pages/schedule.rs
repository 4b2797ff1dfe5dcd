//! The page of the periodic tasks, as `collect/schedule.rs` has last read them.

use std::sync::Arc;

use askama::Template;
use axum::extract::State;
use celeriac_beat::operations::Listed;
use celeriac_beat::time::seconds;

use super::frame::{Frame, Page, render};
use super::show::{When, filter, path_of, tasks_path};
use crate::monitor::Foreign;
use crate::text::{count, counted};
use crate::web::request::Parameters;
use crate::web::site::Site;

const ROWS: usize = 200;

#[derive(Template)]
#[template(path = "schedule.html")]
struct Schedule {
    frame: Frame,
    search: String,
    summary: String,
    rows: Vec<Row>,
    /// Warnings, such as why the schedule cannot be read.
    notes: Vec<String>,
    /// The schedulers that keep their entries themselves, such as django-celery-beat's.
    foreign: Vec<Foreign>,
    /// Whether each periodic task has a running scheduler of celeriac. `None` if there are no such tasks.
    is_served: Option<bool>,
    /// False until the monitor has tried to read the schedule.
    is_read: bool,
    has_several_apps: bool,
}

struct Row {
    entry: Listed,
    path: String,
    last: Option<When>,
    /// The path of its last task, and how that has ended.
    outcome: Option<(String, &'static str)>,
    next: Option<When>,
    runs: String,
    missed: String,
}

pub(crate) async fn show(State(site): State<Arc<Site>>, frame: Frame, query: Parameters) -> Page {
    let (search, schedule) = (query.get("q").unwrap_or_default().trim(), &site.monitor.live().schedule);
    let matches = |entry: &&Listed| {
        [&entry.record.name, &entry.record.task, &entry.app].iter().any(|text| text.contains(search))
    };
    let row = |entry: &Listed| Row {
        path: tasks_path(&filter([("name", &entry.record.task)])),
        last: entry.record.last.map(|time| When(seconds(time))),
        outcome: schedule.outcomes.get(&entry.id).map(|(id, state)| (path_of("task", id), *state)),
        next: entry.next_run().map(|time| When(seconds(time))),
        runs: count(entry.record.runs),
        missed: count(entry.record.missed),
        entry: entry.clone(),
    };
    let found = schedule.entries.iter().filter(matches).count();
    let all = counted(found as u64, "periodic task");
    render(&Schedule {
        frame: frame.titled("Schedule", "/schedule"),
        search: search.to_owned(),
        summary: if found > ROWS { format!("The first {ROWS} of {all}") } else { all },
        rows: schedule.entries.iter().filter(matches).take(ROWS).map(row).collect(),
        notes: schedule.notes.clone(),
        foreign: schedule.foreign.clone(),
        is_served: schedule.entries.iter().map(|entry| entry.is_served).min(),
        is_read: schedule.is_read,
        has_several_apps: schedule.entries.windows(2).any(|pair| pair[0].app != pair[1].app),
    })
}
