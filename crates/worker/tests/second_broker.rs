//! Outages of a worker's two brokers: the one of the tasks, and the one of `celeriac_control_url`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::{Capabilities, Connection, Error, MemoryTransport, Transport};
use celeriac_protocol::{State, Value};
use celeriac_worker::{Call, Shutdown};

use crate::control::client::{Client, ok};
use crate::faults::Gate;
use crate::log::Log;
use crate::support::{Rig, echo, eventually, ints};

/// A rig for the worker, and one whose broker is the worker's second.
fn rigs() -> (Rig, Rig) {
    let second = Rig::new();
    (Rig::new().with(echo()).controlled_by(Arc::new(second.transport.clone())), second)
}

async fn assert_runs_tasks(rig: &Rig) {
    rig.send("echo", Call::new("echo", ints(&[7]))).await;
    assert_eq!(rig.result("echo").await.result, Value::Int(7));
}

async fn assert_answers(second: &Rig) {
    assert_eq!(ok(&Client::open(second).await.ask_one("ping").await), "pong");
}

/// A broker that fails every attempt to connect with this error, or never answers.
#[derive(Debug)]
struct Unusable(Option<Error>);

#[async_trait]
impl Transport for Unusable {
    fn name(&self) -> &'static str {
        "memory"
    }

    fn display_url(&self) -> String {
        "unusable://".to_owned()
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities { ledgers: false, ..MemoryTransport::new().capabilities() }
    }

    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        match &self.0 {
            Some(error) => Err(error.clone()),
            None => std::future::pending().await,
        }
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_go_on_and_run_once_during_a_long_outage() {
    let ((rig, second), (gate, gated)) = (rigs(), Gate::task(true));
    let mut rig = rig.with(gated);
    rig.settings.connection_max_retries = Some(1);
    rig.settings.cancel_on_connection_loss = true;
    let worker = rig.start();
    rig.send("late", Call::new("gated", Vec::new())).await;
    gate.wait_for_runs(1).await;

    second.transport.halt();
    tokio::time::sleep(Duration::from_secs(3600)).await;
    assert_eq!(rig.len("celery").await, 0);
    assert_runs_tasks(&rig).await;

    second.transport.resume();
    assert_answers(&second).await;
    gate.go.send_replace(true);
    assert_eq!(rig.result("late").await.state, State::Success);
    assert_eq!(gate.runs.load(Ordering::Relaxed), 1);
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_worker_starts_without_the_second_broker_and_connects_later() {
    let (rig, second) = rigs();
    second.transport.halt();
    let worker = rig.start();
    assert_runs_tasks(&rig).await;
    second.transport.resume();
    assert_answers(&second).await;
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_silent_second_broker_blocks_neither_tasks_nor_the_shutdown() {
    let rig = Rig::new().with(echo()).controlled_by(Arc::new(Unusable(None)));
    let worker = rig.start();
    assert_runs_tasks(&rig).await;
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_refused_login_ends_a_new_worker() {
    let refusal = Error::AccessRefused { broker: "second".to_owned(), reason: "wrong password".to_owned() };
    let rig = Rig::new().controlled_by(Arc::new(Unusable(Some(refusal))));
    let error = rig.start().ended().await.unwrap_err().to_string();
    assert!(error.contains("wrong password"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_new_worker_learns_the_revokes_before_its_first_task() {
    let (mut rig, second) = rigs();
    rig.settings.consume_from = vec!["other".to_owned()];
    let old = rig.start();
    Client::open(&second).await.ask("revoke", &[("task_id", "unwanted".into())]).await;
    rig.send("unwanted", Call::new("echo", Vec::new())).await;

    (rig.settings.hostname, rig.settings.consume_from) = ("new@localhost".to_owned(), Vec::new());
    let new = rig.start();
    assert_runs_tasks(&rig).await;
    assert_eq!(rig.result("unwanted").await.state, State::Revoked);
    assert_eq!(new.counters.started.value(), 1);
    new.end(Shutdown::Warm).await.unwrap();
    old.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn remote_control_returns_after_an_outage_of_the_first_broker() {
    let ((rig, second), log) = (rigs(), Log::record());
    let worker = rig.start();
    eventually("the start", || async { (log.count(" ready.") == 1).then_some(()) }).await;
    rig.transport.halt();
    eventually("a retry", || async { (log.count("Trying again") > 0).then_some(()) }).await;
    rig.transport.resume();
    assert_runs_tasks(&rig).await;
    assert_answers(&second).await;
    worker.end(Shutdown::Warm).await.unwrap();
}
