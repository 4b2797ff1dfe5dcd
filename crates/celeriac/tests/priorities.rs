//! The warning about priorities that the broker ignores.

use std::time::Duration;

use celeriac::{App, AppBuilder, Queue, Route};
use tracing::Level;

use crate::log::Log;

#[celeriac::task(name = "ranked", priority = 5)]
async fn ranked() {}

#[celeriac::task(name = "plain")]
async fn plain() {}

fn builder() -> AppBuilder {
    App::builder("priorities").broker("memory://priorities")
}

/// The queues that the warnings name.
fn named(log: &Log) -> Vec<String> {
    let text = log.text();
    let lines = text.lines().filter_map(|line| line.split_once("Priorities have no effect in the queue "));
    let queue = |(_, rest): (_, &str)| {
        assert!(rest.contains("task_queue_max_priority"), "{rest}");
        rest.split('.').next().unwrap().to_owned()
    };
    lines.map(queue).collect()
}

#[tokio::test]
async fn the_first_call_with_a_priority_names_its_queue() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("sqlite:///{}", folder.path().join("jobs.db").display());
    let (app, log) = (builder().broker(url).build().unwrap(), Log::at(Level::WARN));
    for (queue, priority) in [("lowest", 0), ("a", 3), ("a", 9), ("b", 1)] {
        app.send(plain::new().queue(queue).priority(priority)).await.unwrap();
    }
    assert_eq!(named(&log), ["a", "b"]);
}

#[test]
fn an_order_that_the_broker_lacks_is_refused() {
    let build = |url: &str| builder().without_environment().broker(url).build();
    for url in
        ["sqlite:unused.db?priority_order=lowest_first", "redis://127.0.0.1:1?priority_order=highest_first"]
    {
        assert!(build(url).err().unwrap().to_string().contains("this broker only has"), "{url}");
    }
    assert!(build("sqlite:unused.db?priority_order=highest_first").is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_worker_names_the_queues_of_its_tasks_routes_and_default() {
    let with_maximum = |name: &str| {
        let app = builder().broker(format!("memory://priorities-{name}")).task(ranked);
        app.config(|config| config.task_queue_max_priority = Some(9))
    };
    for (builder, expected) in [
        (builder().task(plain), vec![]),
        (builder().task(ranked), vec!["celery"]),
        (builder().task(plain).config(|config| config.task_default_priority = Some(1)), vec!["celery"]),
        (builder().route(Route::new("python.*").queue("python").priority(3)), vec!["python"]),
        (builder().route(Route::new("*").exchange("tasks", "key").priority(3)).task(plain), vec![]),
        (with_maximum("default"), vec![]),
        (
            with_maximum("listed").config(|config| config.task_queues = vec![Queue::new("celery")]),
            vec!["celery"],
        ),
    ] {
        let (app, log) = (builder.build().unwrap(), Log::at(Level::WARN));
        app.worker().run_until(tokio::time::sleep(Duration::from_secs(60))).await.unwrap();
        assert_eq!(named(&log), expected);
    }
}
