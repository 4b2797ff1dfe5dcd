//! The warnings at a worker's start about options that would do nothing.

use std::time::Duration;

use celeriac::{App, AppBuilder, Queue, Route, Schedule, Settings, Worker};
use tokio::time::sleep;
use tracing::Level;

use crate::log::Log;

const MINUTE: Duration = Duration::from_secs(60);

#[celeriac::task(name = "sweep", every = "1h")]
async fn sweep() {}

#[celeriac::task(name = "mail", queue = "mail")]
async fn mail() {}

#[celeriac::task(name = "plain")]
async fn plain() {}

fn builder(name: &str) -> AppBuilder {
    App::builder(name).broker(format!("memory://unused-{name}"))
}

async fn warnings(worker: impl FnOnce() -> Worker) -> String {
    let log = Log::at(Level::WARN);
    worker().run_until(sleep(MINUTE)).await.unwrap();
    log.text()
}

#[tokio::test(start_paused = true)]
async fn periodic_tasks_without_a_scheduler_are_named_once() {
    let nightly = Schedule::cron("0 3 * * *");
    let app = builder("alone").task(sweep).task(plain).schedule("nightly", nightly, plain::new());
    let text = warnings(|| app.build().unwrap().worker()).await;
    assert!(text.contains("the periodic tasks nightly, sweep.") && text.contains("app.beat()"), "{text}");
    assert_eq!(text.lines().count(), 1, "{text}");
}

#[tokio::test(start_paused = true)]
async fn a_scheduler_may_start_before_or_after_the_worker() {
    for (name, scheduler_at, worker_at) in [("before", 0, 10), ("after", 2, 0)] {
        let app = || builder(name).task(sweep).build().unwrap();
        let schedule = async {
            sleep(Duration::from_secs(scheduler_at)).await;
            app().beat().run_until(sleep(MINUTE)).await;
        };
        let work = async {
            sleep(Duration::from_secs(worker_at)).await;
            warnings(|| app().worker()).await
        };
        assert_eq!(tokio::join!(schedule, work).1, "");
    }
}

#[tokio::test(start_paused = true)]
async fn queues_that_the_worker_does_not_consume_are_named() {
    let tasks = || builder("queues").task(mail).task(plain).route(Route::new("python.*").queue("python"));
    let with_queues = |names: &[&str]| {
        tasks().config(|config| config.task_queues = names.iter().map(|name| Queue::new(*name)).collect())
    };
    let both = || with_queues(&["celery", "mail"]);
    let periodic = both().schedule("nightly", Schedule::cron("0 3 * * *"), plain::new().queue("night"));
    for (builder, expected) in [
        (tasks(), None),
        (with_queues(&["celery"]), Some("mail, so it does not run mail.")),
        (with_queues(&["mail"]), Some("celery, so it does not run plain.")),
        (both().route(Route::new("pl*").queue("routed")), Some("routed, so it does not run plain.")),
        (periodic, Some("night, so it does not run plain.")),
        (both(), None),
    ] {
        let text = warnings(|| builder.build().unwrap().worker()).await;
        assert_eq!(text.matches("task_queues").count(), expected.iter().count(), "{text}");
        assert!(text.contains(expected.unwrap_or_default()), "{text}");
    }
    let app = tasks().build().unwrap();
    let chosen = Settings { consume_from: vec!["celery".to_owned()], ..app.settings().clone() };
    assert_eq!(warnings(|| app.worker_with(chosen)).await, "");
}
