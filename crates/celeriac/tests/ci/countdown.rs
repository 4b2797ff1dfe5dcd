//! Countdowns of calls and retries with quorum queues.

use std::time::Duration;

use celeriac::control::AddConsumer;
use celeriac::{App, ExchangeKind, QueueKind, Shutdown, Task, TaskCall, TaskError};
use celeriac_testkit::{Vhost, eventually, rabbitmq};
use serde_json::Value;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

const DEADLINE: Duration = Duration::from_secs(60);

#[celeriac::task(name = "countdown.remind", bind, max_retries = 1)]
async fn remind(task: Task) -> Result<(u32, String), TaskError> {
    if task.retries() < 1 {
        return Err(task.retry_in(Duration::from_secs(6)));
    }
    Ok((task.retries(), task.request().routing_key.clone()))
}

/// An app with quorum queues and topic exchanges.
fn app(vhost: &Vhost) -> App {
    let app = App::builder("countdown").broker(vhost.url()).result_backend("memory://countdown").task(remind);
    let app = app.config(|config| {
        config.task_default_queue = "orders".to_owned();
        config.task_default_queue_type = QueueKind::Quorum;
        config.task_default_exchange_type = ExchangeKind::Topic;
    });
    app.build().unwrap()
}

/// Waits until the exchange for delayed messages is bound to a queue.
async fn until_bound(vhost: &Vhost, queue: &'static str) {
    let path = format!("bindings/{}", vhost.name());
    let is_bound = move || {
        let bindings = rabbitmq().management(&path);
        let bound = |binding: &Value| {
            let is_queue = binding["destination"] == queue && binding["destination_type"] == "queue";
            is_queue && binding["source"] == "celery_delayed_delivery"
        };
        bindings.as_array()?.iter().any(bound).then_some(())
    };
    let what = format!("{queue} is bound to delayed delivery");
    spawn_blocking(move || eventually(DEADLINE, &what, is_bound)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_is_consumed_later_is_bound_too() {
    let vhost = spawn_blocking(|| rabbitmq().vhost()).await.unwrap();
    let app = app(&vhost);
    let worker = app.worker();
    let shutdown = worker.shutdown_handle();
    let worker = tokio::spawn(worker.run());
    until_bound(&vhost, "orders").await;
    app.control().add_consumer("more", AddConsumer::default()).await.unwrap();
    until_bound(&vhost, "more").await;
    let orders = format!("queues/{}/orders", vhost.name());
    spawn_blocking(move || rabbitmq().delete(&orders)).await.unwrap();
    until_bound(&vhost, "orders").await;
    shutdown.request(Shutdown::Warm);
    worker.await.unwrap().unwrap();
    spawn_blocking(move || drop(vhost)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn rabbitmq_holds_calls_and_retries_until_their_time() {
    let vhost = spawn_blocking(|| rabbitmq().vhost()).await.unwrap();
    let app = app(&vhost);
    let worker = app.worker();
    let shutdown = worker.shutdown_handle();
    let worker = tokio::spawn(worker.run());
    let reminded = app.send(remind::new().countdown(Duration::from_secs(2))).await.unwrap();
    // The retry moves from the queue for 4 s to the one for 2 s, which has held the call before.
    let result = timeout(DEADLINE, reminded.get()).await.expect("the retry comes back");
    assert_eq!(result.unwrap(), (1, "orders".to_owned()));
    // 2,000 seconds are a sum of powers of two. The longest one, 1,024 seconds, comes first.
    app.send(TaskCall::<()>::new("countdown.late").countdown(Duration::from_secs(2000))).await.unwrap();
    let held = spawn_blocking(move || {
        let held = || vhost.queue("celery_delayed_10").filter(|queue| queue.depth == 1);
        eventually(DEADLINE, "RabbitMQ holds the call", held);
        (vhost.queue("orders").map(|queue| queue.depth), vhost)
    });
    let (waiting, vhost) = held.await.unwrap();
    assert_eq!(waiting, Some(0));
    shutdown.request(Shutdown::Warm);
    worker.await.unwrap().unwrap();
    spawn_blocking(move || drop(vhost)).await.unwrap();
}
