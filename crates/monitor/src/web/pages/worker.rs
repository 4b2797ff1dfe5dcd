use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use celeriac_worker::wall::now;

use super::frame::{Frame, Page, message, render};
use super::show::{filter, tasks_path};
use super::{cluster, tasks};
use crate::history::{self, Filter, State as TaskState, Term};
use crate::web::site::Site;

const ROWS: usize = 20;

#[derive(Template)]
#[template(path = "worker.html")]
struct WorkerPage {
    frame: Frame,
    worker: cluster::Row,
    /// The tasks that it runs or holds.
    rows: Vec<tasks::Row>,
    all_tasks: String,
    registered: Vec<String>,
    settings: BTreeMap<String, serde_json::Value>,
}

pub async fn show(State(site): State<Arc<Site>>, Path(name): Path<String>, frame: Frame) -> Page {
    let found = {
        let cluster = &mut site.monitor.live().cluster;
        cluster
            .workers
            .get_mut(&name)
            .into_iter()
            .for_each(|worker| (worker.shown, worker.opened) = (now(), now()));
        cluster.workers.get(&name).map(|worker| {
            let answer = |command| worker.answers.get(command).map_or("", |json| json.get());
            let (registered, settings) =
                (serde_json::from_str(answer("registered")), serde_json::from_str(answer("conf")));
            (
                cluster::Row::new(&name, worker, cluster),
                registered.unwrap_or_default(),
                settings.unwrap_or_default(),
            )
        })
    };
    let Some((worker, registered, settings)) = found else {
        return message(
            frame,
            StatusCode::NOT_FOUND,
            "No such worker",
            "No worker with this name has been seen recently.",
        );
    };
    let held = Filter(vec![
        Term::State(vec![TaskState::Received, TaskState::Started]),
        Term::exactly("worker", &name),
    ]);
    let read = move |db: &rusqlite::Connection| {
        history::tasks::by_seq(db, &history::tasks::find(db, &held, i64::MAX, ROWS, Duration::ZERO)?.seqs)
    };
    let rows = site.monitor.history.read(read).await?.iter().map(tasks::Row::from).collect();
    let all_tasks = tasks_path(&filter([("worker", &name)]));
    render(&WorkerPage {
        frame: frame.titled(&name, "/cluster"),
        worker,
        rows,
        all_tasks,
        registered,
        settings,
    })
}
