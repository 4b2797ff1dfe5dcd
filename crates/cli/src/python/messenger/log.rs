//! Passes the worker's log lines to the app's own logging, if the app has configured that
//! (`python/celeriac/logs.py`).

use std::sync::Arc;

use celeriac::cli::parts::{Level, Lines, Log, data, text};
use celeriac_python::host::MainProcess;
use celeriac_worker::wall;
use futures_util::FutureExt;
use tracing::{Event, Subscriber};

/// The logger of Celery for each module. The first prefix that matches counts.
const LOGGERS: [(&str, &str); 14] = [
    ("celeriac_worker::worker::ready", "celery.apps.worker"),
    ("celeriac_worker::worker::connect", "celery.worker.consumer.connection"),
    ("celeriac_worker::consume::dead_letters", "celery.worker.consumer.consumer"),
    ("celeriac_worker::consume::delayed_delivery", "celery.worker.consumer.consumer"),
    ("celeriac_worker::consume", "celery.worker.strategy"),
    ("celeriac_worker::request::invalid", "celery.worker.strategy"),
    ("celeriac_worker::revokes::results", "celery.worker.control"),
    ("celeriac_worker::revokes", "celery.worker.request"),
    ("celeriac_worker::cluster::mingle", "celery.worker.consumer.mingle"),
    ("celeriac_worker::cluster::gossip", "celery.worker.consumer.gossip"),
    ("celeriac_worker::control", "celery.worker.control"),
    ("celeriac_worker", "celery.worker.consumer.consumer"),
    ("celeriac_python::celery_pool", "celery.worker.request"),
    ("celeriac_python::pool", "celery.worker.request"),
];

/// Creates a subscriber that passes lines of this level and above to the app, in order with its other requests. `fallback`
/// writes them while the main process is too far behind, and after its end.
pub fn relay(level: Level, main: Arc<MainProcess>, fallback: Log) -> impl Subscriber + Send + Sync {
    Lines::new(level, move |event: &Event<'_>| {
        let (level, logger, text) =
            (Level::of(event.metadata()), logger(event.metadata().target()), text(event));
        let number = u8::try_from(level.number()).unwrap_or_default();
        let is_queued = main.log(number, logger, &text, &data(event), wall::now()).now_or_never();
        if !matches!(is_queued, Some(Ok(()))) {
            fallback.write(level, &text);
        }
    })
}

/// The logger for the target of an event.
fn logger(target: &'static str) -> &'static str {
    // The target of some lines is the logger itself.
    if target == "multiprocessing" || target.starts_with("celery.") {
        return target;
    }
    let found = LOGGERS.iter().find(|(prefix, _)| target.starts_with(prefix));
    found.map_or("celery.worker", |(_, logger)| logger)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_have_the_loggers_of_celery() {
        for (target, name) in [
            ("celeriac_worker::consume::receive", "celery.worker.strategy"),
            ("celeriac_worker::worker", "celery.worker.consumer.consumer"),
            ("celeriac_python::pool::settle", "celery.worker.request"),
            ("celeriac::critical", "celery.worker"),
            ("multiprocessing", "multiprocessing"),
            ("celery.concurrency.asynpool", "celery.concurrency.asynpool"),
        ] {
            assert_eq!(logger(target), name, "{target}");
        }
    }
}
