//! Chains outlast real servers that refuse their next steps and results.

use std::time::Duration;

use celeriac::worker::{Health, Probe};
use celeriac::workflow::chord;
use celeriac::{App, Shutdown};
use celeriac_testkit::{Postgres, Redis, rabbitmq, redis};
use tokio::time::{sleep, timeout};

const DEADLINE: Duration = Duration::from_secs(120);

#[celeriac::task(name = "refusals.next")]
async fn next(number: usize) -> usize {
    number + 1
}

#[celeriac::task(name = "refusals.part", acks_late)]
async fn part() {}

#[celeriac::task(name = "refusals.body")]
async fn body(parts: Vec<()>) -> usize {
    parts.len()
}

fn app(broker: &str, store: &str) -> App {
    App::builder("refusals")
        .broker(broker)
        .result_backend(store)
        .task(next)
        .task(part)
        .task(body)
        .build()
        .unwrap()
}

async fn until(mut holds: impl FnMut() -> bool) {
    let poll = async {
        while !holds() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(DEADLINE, poll).await.unwrap();
}

fn writes_wait(health: &Health) -> bool {
    health
        .check(Probe::Ready)
        .is_err_and(|why| ["store", "messages wait"].iter().any(|word| why.to_string().contains(word)))
}

/// Runs a backlog of chains on a server that refuses, until `mend` is called.
async fn chains_end(app: App, refuse: impl FnOnce(), has_drained: impl Fn() -> bool, mend: impl FnOnce()) {
    let mut results = Vec::new();
    for number in 0..100 {
        results.push(app.start(next::new(number).then(next::s())).await.unwrap());
    }
    refuse();
    let worker = app.worker();
    let (health, shutdown) = (worker.health(), worker.shutdown_handle());
    let running = tokio::spawn(worker.run());
    until(|| writes_wait(&health)).await;
    until(has_drained).await;
    mend();
    for (number, result) in results.into_iter().enumerate() {
        assert_eq!(result.get_timeout(DEADLINE).await, Ok(number + 2));
    }
    shutdown.request(Shutdown::Warm);
    running.await.unwrap().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_drains_a_full_redis_and_loses_no_chain() {
    let server = Redis::start();
    let limit = |bytes| drop(server.cli(&["CONFIG", "SET", "maxmemory", bytes]));
    let has_drained = || server.cli(&["LLEN", "celery"]).trim() == "0";
    chains_end(app(&server.url(0), &server.url(0)), || limit("1"), has_drained, || limit("0")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn results_wait_for_a_postgresql_that_only_reads() {
    let server = Postgres::start();
    let only_reads = |switch: &str| {
        server.sql("postgres", &format!("ALTER SYSTEM SET default_transaction_read_only = {switch}"));
        server.sql("postgres", "SELECT pg_reload_conf()");
    };
    let vhost = rabbitmq().vhost();
    let app = app(&vhost.url(), &format!("db+{}", server.url("postgres")));
    chains_end(app, || only_reads("on"), || true, || only_reads("off")).await;
}

/// The claim is that of a worker that was killed before it could send the body.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_part_calls_the_body_after_the_claim_of_a_dead_run() {
    let (vhost, server) = (rabbitmq().vhost(), Redis::start());
    for broker in [vhost.url(), redis().fresh_url()] {
        let app = app(&broker, &server.url(0));
        let result = app.start(chord([part::new()], body::s())).await.unwrap();
        let size = server.cli(&["KEYS", "celery-taskset-meta-*.s"]);
        server.cli(&["SET", &size.trim().replace(".s", ".c"), "dead", "EX", "2"]);
        let ended = async { assert_eq!(result.get_timeout(DEADLINE).await, Ok(1)) };
        app.worker().run_until(ended).await.unwrap();
    }
}
