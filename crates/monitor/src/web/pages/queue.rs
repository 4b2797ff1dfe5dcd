//! The page of one queue: its depth over time, its next tasks, and the timing of its task names.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use celeriac_worker::wall::now;

use super::chart::{Axis, Chart, RANGES, Range};
use super::frame::{Frame, Page, message, render};
use super::queues::Row;
use super::show::{When, filter, tasks_path};
use super::timing::Table;
use crate::answers::waiting::{Waiting, browse};
use crate::history::{backlog, timeline};
use crate::text::count;
use crate::web::request::Parameters;
use crate::web::site::Site;

#[derive(Template)]
#[template(path = "queue.html")]
struct QueuePage {
    frame: Frame,
    range: Range,
    row: Row,
    waiting: Waiting,
    /// How many of its tasks wait in the limit store.
    limited: u64,
    chart: Chart,
    table: Table,
    /// The links to the lists of all its tasks, and of its scheduled ones.
    all_tasks: String,
    all_scheduled: String,
}

pub(crate) async fn show(
    State(site): State<Arc<Site>>,
    Path(name): Path<String>,
    frame: Frame,
    query: Parameters,
) -> Page {
    let (monitor, range, now) = (&site.monitor, Range::named(query.get("range")), now());
    let found = {
        let live = monitor.live();
        let consumers = live.cluster.online().filter(|(_, worker)| worker.consumes(&name)).count();
        let queue = live.queues.0.get(&name);
        queue.map(|queue| (Row::new(&name, queue, consumers, &live), (queue.depth(), queue.least_age())))
    };
    let Some((row, depth_and_age)) = found else {
        let text = "No setting, worker or task has named this queue.";
        return message(frame, StatusCode::NOT_FOUND, "No such queue", text);
    };
    let (client, queue) = (monitor.client.clone(), name.clone());
    // The broker's next messages come from a cache, which is empty until its first answer arrives.
    let browsing = site.next_tasks.get(&name, async move { browse(&client, &queue).await });
    let (browsed, table) = tokio::join!(browsing, Table::read(&monitor.history, Some(name.clone()), &query));
    let browsed = browsed.unwrap_or_else(|| Err("The broker has not shown the queue yet.".to_owned()));
    let (queue, first) = (name.clone(), range.first_minute(now));
    let scheduled = monitor.live().scheduled.get(&name).cloned();
    let read = move |db: &rusqlite::Connection| {
        Ok((
            Waiting::of(Some(db), &queue, depth_and_age, browsed, scheduled)?,
            backlog::depths(db, &queue, first, range.minutes, range.bars)?,
            timeline::gaps(db, first as f64 * 60.0)?,
        ))
    };
    let (waiting, depths, gaps) = monitor.history.read(read).await?;
    let depths = depths.into_iter().map(|depth| [depth as f64]);
    // The chart has one series, with the CSS class `received` for its colour, and the name "largest".
    let chart = Axis { range, now, gaps }
        .chart("Depth", [("received", "largest")], depths, |depth| count(depth as u64));
    let limited = monitor.live().limited.waiting_in(&name);
    render(&QueuePage {
        limited,
        frame: frame.titled(&name, "/queues"),
        range,
        row,
        waiting,
        chart,
        table: table?,
        all_tasks: tasks_path(&filter([("queue", &name)])),
        all_scheduled: tasks_path(&filter([("state", "scheduled"), ("queue", &name)])),
    })
}
