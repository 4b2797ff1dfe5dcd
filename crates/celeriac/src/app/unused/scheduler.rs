//! Warns of periodic tasks in a process without a scheduler. The broker cannot tell whether another process has one,
//! because a standalone scheduler, which takes no part in the election, leaves no trace there.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::Error;
use celeriac_broker::lock::lock;
use celeriac_worker::{Consumer, Step, Worker};
use tokio::task::JoinSet;

use crate::App;

/// How long after its worker a program may create its scheduler.
const GRACE: Duration = Duration::from_secs(3);

/// The ids of the schedules for which `App::beat` was called in this process, maybe on another `App` than the worker's.
static SCHEDULED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

pub(crate) fn note_scheduler(app: &App) {
    lock(&SCHEDULED).insert(app.schedule_id());
}

/// Adds a bootstep to the worker, which warns if no scheduler has been created within `GRACE`.
pub(in crate::app) fn check_scheduler(app: &App, worker: Worker) -> Worker {
    if app.periodic().is_empty() {
        return worker;
    }
    worker.step(Check { app: Some(app.clone()), waiting: JoinSet::new() })
}

struct Check {
    /// `None` after the first start.
    app: Option<App>,
    waiting: JoinSet<()>,
}

#[async_trait]
impl Step for Check {
    fn label(&self) -> &'static str {
        "SchedulerCheck"
    }

    async fn start(&mut self, _: &Arc<Consumer>) -> Result<(), Error> {
        if let Some(app) = self.app.take() {
            self.waiting.spawn(warn_later(app));
        }
        Ok(())
    }

    /// The check outlasts a reconnect, and ends with the worker.
    async fn stop(&mut self) {}
}

async fn warn_later(app: App) {
    tokio::time::sleep(GRACE).await;
    if !lock(&SCHEDULED).contains(&app.schedule_id()) {
        let names: Vec<_> = app.periodic().iter().map(|periodic| &*periodic.entry.name).collect();
        tracing::warn!(
            "This process runs no scheduler, so it does not send the periodic tasks {}. Unless another process does, \
             run app.beat(), the command beat, or the worker with -B.",
            names.join(", ")
        );
    }
}
