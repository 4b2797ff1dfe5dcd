//! Outages, refusals and other faults of the broker.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::{Claim, Error, Queue, Topology, Transport};
use celeriac_protocol::{State, Value};
use celeriac_results::ResultStore;
use celeriac_worker::{Call, Consumer, Counters, Shutdown, Step, TaskError, TaskOptions, WorkerError};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::log::Log;
use crate::shim::Shim;
use crate::support::{Rig, echo, eventually, ints, task};

/// An id in Celery's format.
pub const RANDOM: &str = "f81d4fae-7dec-41d0-a765-00a0c91e6bf6";

/// Counts the runs of a task that ends when its gate opens.
pub struct Gate {
    pub runs: Arc<AtomicU32>,
    pub go: watch::Sender<bool>,
}

impl Gate {
    pub fn task(acks_late: bool) -> (Self, impl celeriac_worker::NativeTask) {
        let (runs, (go, gone)) = (Arc::new(AtomicU32::new(0)), watch::channel(false));
        let counted = runs.clone();
        let options = TaskOptions { acks_late: Some(acks_late), ..TaskOptions::default() };
        let gated = task("gated", options, move |_, _| {
            counted.fetch_add(1, Ordering::Relaxed);
            let mut gone = gone.clone();
            async move {
                let _ = gone.wait_for(|go| *go).await;
                Ok(Value::Null)
            }
        });
        (Gate { runs, go }, gated)
    }

    pub async fn wait_for_runs(&self, runs: u32) {
        eventually("a run", || async { (self.runs.load(Ordering::Relaxed) == runs).then_some(()) }).await;
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_reconnect_only_unacknowledged_tasks_run_again() {
    // Another call may use the same id if the caller has chosen it.
    for (id, acks_late, runs) in [("a", false, 1), ("a", true, 2), (RANDOM, true, 1)] {
        let (gate, gated) = Gate::task(acks_late);
        let rig = Rig::new().with(gated).with(echo());
        let worker = rig.start();
        rig.send(id, Call::new("gated", Vec::new())).await;
        gate.wait_for_runs(1).await;
        // It would run twice if the acknowledgement were not sent yet.
        rig.send("before", Call::new("echo", ints(&[1]))).await;
        rig.result("before").await;
        tokio::time::sleep(Duration::from_millis(50)).await;
        rig.transport.sever();
        rig.send("b", Call::new("echo", ints(&[1]))).await;
        if runs == 2 {
            gate.wait_for_runs(2).await;
        } else {
            assert_eq!(rig.result("b").await.state, State::Success);
        }
        gate.go.send_replace(true);
        assert_eq!(rig.result(id).await.state, State::Success);
        assert_eq!(rig.result("b").await.state, State::Success);
        worker.end(Shutdown::Warm).await.unwrap();
        assert_eq!(gate.runs.load(Ordering::Relaxed), runs);
        assert_eq!(rig.len("celery").await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn tasks_that_ended_during_an_outage_do_not_run_again() {
    for (id, runs) in [("a", 2), (RANDOM, 1)] {
        let (gate, gated) = Gate::task(true);
        let rig = Rig::new().with(gated).with(echo());
        let worker = rig.start();
        rig.send(id, Call::new("gated", Vec::new())).await;
        gate.wait_for_runs(1).await;
        rig.transport.halt();
        gate.go.send_replace(true);
        assert_eq!(rig.result(id).await.state, State::Success);
        rig.transport.resume();
        rig.send("b", Call::new("echo", ints(&[1]))).await;
        rig.result("b").await;
        worker.end(Shutdown::Warm).await.unwrap();
        assert_eq!((gate.runs.load(Ordering::Relaxed), rig.len("celery").await), (runs, 0));
    }
}

/// A step whose first start fails while one task runs and another one waits.
struct Falters {
    running: Arc<AtomicU32>,
    received: Arc<Counters>,
    failed: bool,
}

#[async_trait]
impl Step for Falters {
    fn label(&self) -> &'static str {
        "Falters"
    }

    fn requires(&self) -> &'static [&'static str] {
        &["Tasks"]
    }

    async fn start(&mut self, _: &Arc<Consumer>) -> Result<(), Error> {
        if std::mem::replace(&mut self.failed, true) {
            return Ok(());
        }
        let are_there = || (self.running.load(Ordering::Relaxed), self.received.received.value()) == (1, 3);
        eventually("tasks", || async { are_there().then_some(()) }).await;
        Err(Error::Lost("as it happens".to_owned()))
    }

    async fn stop(&mut self) {}
}

/// As after a lost connection, waiting tasks are discarded, and running ones can be cancelled.
#[tokio::test(start_paused = true)]
async fn tasks_of_a_failed_start_go_back_and_run_once() {
    // With an early acknowledgement, the first run goes on. With a late one, it is cancelled and runs again.
    for (acks_late, received, runs_again) in [(false, 5, 0), (true, 6, 1)] {
        let (gate, gated) = Gate::task(acks_late);
        let mut rig = Rig::new().with(gated);
        (rig.settings.concurrency, rig.settings.cancel_on_connection_loss) = (1, true);
        for id in ["a", "b", "c"] {
            rig.send(id, Call::new("gated", Vec::new())).await;
        }
        let mut counters = None;
        let worker = rig.start_as(Arc::new(rig.transport.clone()), |worker| {
            let (running, received) = (gate.runs.clone(), worker.counters());
            counters = Some(received.clone());
            worker.step(Falters { running, received, failed: false })
        });
        let counters = counters.unwrap();
        eventually("another start", || async { (counters.received.value() == received).then_some(()) }).await;
        gate.wait_for_runs(1 + runs_again).await;
        gate.go.send_replace(true);
        for id in ["a", "b", "c"] {
            assert_eq!(rig.result(id).await.state, State::Success);
        }
        worker.end(Shutdown::Warm).await.unwrap();
        let runs = gate.runs.load(Ordering::Relaxed);
        assert_eq!((runs, rig.len("celery").await), (3 + runs_again, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn late_acknowledged_tasks_can_be_cancelled_by_a_lost_connection() {
    let (gate, gated) = Gate::task(true);
    let mut rig = Rig::new().with(gated);
    rig.settings.cancel_on_connection_loss = true;
    rig.settings.concurrency = 1;
    let worker = rig.start();
    rig.send("a", Call::new("gated", Vec::new())).await;
    gate.wait_for_runs(1).await;
    rig.transport.sever();
    // There is one slot: the second run shows that the first one has ended.
    gate.wait_for_runs(2).await;
    gate.go.send_replace(true);
    assert_eq!(rig.result("a").await.state, State::Success);
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_the_broker_unless_retries_are_off() {
    let mut rig = Rig::new().with(echo());
    rig.transport.halt();
    let worker = rig.start();
    tokio::time::sleep(Duration::from_secs(300)).await;
    rig.transport.resume();
    rig.send("a", Call::new("echo", ints(&[1]))).await;
    assert_eq!(rig.result("a").await.state, State::Success);
    worker.end(Shutdown::Warm).await.unwrap();

    rig.transport.halt();
    rig.settings.connection_max_retries = Some(6);
    let begun = Instant::now();
    assert!(matches!(rig.start().ended().await, Err(WorkerError::Broker(Error::Connect { .. }))));
    assert_eq!(begun.elapsed().as_secs(), 2 + 4 + 6 + 8 + 10 + 12, "Celery's pauses");
    rig.settings.connection_retry_on_startup = false;
    assert!(matches!(rig.start().ended().await, Err(WorkerError::Broker(Error::Connect { .. }))));
}

/// For outages of any length, in virtual time.
#[tokio::test(start_paused = true)]
async fn it_consumes_within_two_seconds_after_the_broker_is_back() {
    let rig = Rig::new().with(echo());
    let worker = rig.start();
    for (id, away) in [("a", 1), ("b", 20), ("c", 1000), ("d", 3)] {
        rig.send(id, Call::new("echo", ints(&[1]))).await;
        rig.result(id).await;
        rig.transport.halt();
        tokio::time::sleep(Duration::from_secs(away)).await;
        rig.transport.resume();
        let (back, id) = (Instant::now(), format!("{id} again"));
        rig.send(&id, Call::new("echo", ints(&[1]))).await;
        assert_eq!(rig.result(&id).await.state, State::Success);
        assert!(back.elapsed() < Duration::from_secs(2), "{:?} after {away} s", back.elapsed());
    }
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn it_can_shut_down_while_the_broker_is_unavailable() {
    let rig = Rig::new().with(echo());
    rig.transport.halt();
    let worker = rig.start();
    tokio::time::sleep(Duration::from_secs(10)).await;
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test]
async fn a_queue_with_other_options_is_an_error_at_once() {
    let rig = Rig::new().with(echo());
    let connection = rig.transport.connect().await.unwrap();
    let other = Topology::task_queue(Queue { max_priority: Some(3), ..Queue::new("celery") });
    connection.declare(&other).await.unwrap();
    assert!(matches!(rig.start().ended().await, Err(WorkerError::Broker(Error::Precondition(_)))));
}

#[tokio::test]
async fn a_deleted_queue_is_declared_and_consumed_again() {
    let rig = Rig::new().with(echo());
    let worker = rig.start();
    rig.send("a", Call::new("echo", ints(&[1]))).await;
    rig.result("a").await;
    let connection = rig.transport.connect().await.unwrap();
    connection.delete_queue("celery").await.unwrap();
    rig.send("b", Call::new("echo", ints(&[1]))).await;
    assert_eq!(rig.result("b").await.state, State::Success);
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_is_being_deleted_is_declared_again() {
    let rig = Rig::new().with(echo());
    rig.send("a", Call::new("echo", ints(&[1]))).await;
    let worker = rig.start_on(Arc::new(Shim::deleting(rig.transport.clone())));
    assert_eq!(rig.result("a").await.state, State::Success);
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_held_task_starts_only_under_a_claim() {
    let ((gate, gated), claim) = (Gate::task(false), Arc::<Claim>::default());
    let rig = Rig::new().with(gated);
    gate.go.send_replace(true);
    rig.send("a", Call::new("gated", Vec::new())).await;
    let worker = rig.start_on(Arc::new(Shim::with_claim(rig.transport.clone(), claim.clone())));
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(gate.runs.load(Ordering::Relaxed), 0);
    claim.extend(Instant::now() + Duration::from_secs(5));
    assert_eq!(rig.result("a").await.state, State::Success);
    worker.end(Shutdown::Warm).await.unwrap();
    assert_eq!(gate.runs.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_consumer_reconnects() {
    let log = Log::record();
    let rig = Rig::new().with(echo());
    rig.send("a", Call::new("echo", ints(&[1]))).await;
    let worker = rig.start_on(Arc::new(Shim::forgetful(rig.transport.clone())));
    let noticed = tokio::time::timeout(Duration::from_secs(300), rig.store.wait("a")).await;
    assert_eq!(noticed.expect("a result").unwrap().state, State::Success);
    for consequence in ["checking again in a minute", "connecting again"] {
        let line = format!(
            "WARN Nothing was delivered for 60 s although messages are waiting (celery: 1): {consequence}"
        );
        assert_eq!(log.count(&line), 1, "{log}");
    }
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_late_task_that_fails_during_an_outage_runs_again() {
    let (rig, runs) = (Rig::new(), Arc::new(AtomicU32::new(0)));
    let (transport, options) =
        (rig.transport.clone(), TaskOptions { acks_late: Some(true), ..TaskOptions::default() });
    let rig = rig.with(task("cut_off", options, move |_, _| {
        let halted = (runs.fetch_add(1, Ordering::Relaxed) == 0).then(|| transport.halt());
        async move { halted.map_or(Ok(Value::Null), |()| Err(TaskError::new("OSError", "no network"))) }
    }));
    rig.send(RANDOM, Call::new("cut_off", Vec::new())).await;
    let worker = rig.start();
    assert_eq!(rig.result(RANDOM).await.state, State::Failure);
    rig.transport.resume();
    eventually("its success", || async { (rig.result(RANDOM).await.state == State::Success).then_some(()) })
        .await;
    worker.end(Shutdown::Warm).await.unwrap();
}
