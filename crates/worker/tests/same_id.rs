//! Several calls with one random id: each runs, also when its message is redelivered.

use std::sync::{Arc, Mutex};

use celeriac_broker::{Event, Prefetch, Queue, Subscription};
use celeriac_protocol::Value;
use celeriac_worker::{Call, Shutdown, TaskOptions};
use chrono::DateTime;
use tokio::sync::watch;

use crate::faults::RANDOM;
use crate::statedb::Folder;
use crate::support::{Rig, eventually, ints, task};

/// A worker's rig with the late-acknowledged tasks `book` and `release`, which end when `go` is set.
struct Shop {
    rig: Rig,
    runs: Arc<Mutex<usize>>,
    go: watch::Sender<bool>,
}

impl Shop {
    fn new() -> Self {
        let (runs, (go, gone)) = (Arc::new(Mutex::new(0)), watch::channel(false));
        let mut rig = Rig::new();
        rig.settings.queues.known.push(Queue::new("other").into());
        for name in ["book", "release"] {
            let (runs, gone) = (runs.clone(), gone.clone());
            let options = TaskOptions { acks_late: Some(true), ..TaskOptions::default() };
            rig = rig.with(task(name, options, move |_, _| {
                *runs.lock().unwrap() += 1;
                let mut gone = gone.clone();
                async move {
                    let _ = gone.wait_for(|go| *go).await;
                    Ok(Value::Null)
                }
            }));
        }
        Shop { rig, runs, go }
    }

    async fn wait_for_runs(&self, what: &str, runs: usize) {
        eventually(what, || async { (*self.runs.lock().unwrap() == runs).then_some(()) }).await;
    }

    /// Sends a call that another worker takes and returns.
    async fn send_returned(&self, call: Call) {
        let queue = call.options.queue.clone().unwrap_or_else(|| "celery".to_owned());
        self.rig.send(RANDOM, call).await;
        mark_as_redelivered(&self.rig, &queue).await;
    }
}

/// Takes all messages of a queue and returns them, as a worker that stops does.
pub async fn mark_as_redelivered(rig: &Rig, queue: &str) {
    let (connection, waiting) = (rig.connection().await, rig.len(queue).await);
    let (session, mut inbox) = connection.open_session(Prefetch::Unlimited).await.unwrap();
    session.subscribe(&Subscription::new(queue)).await.unwrap();
    for _ in 0..waiting {
        assert!(matches!(inbox.recv().await, Some(Event::Delivery(_))));
    }
    session.close().await;
}

fn book() -> Call {
    Call::new("book", ints(&[1]))
}

/// Calls that differ from [`book`] in one way each.
fn other_calls() -> [(&'static str, Call); 5] {
    let (mut at, mut elsewhere, mut marked) = (book(), book(), book());
    at.options.eta = Some(DateTime::UNIX_EPOCH);
    elsewhere.options.queue = Some("other".to_owned());
    marked.options.headers.insert("tenant", 7);
    [
        ("another task", Call::new("release", ints(&[1]))),
        ("other arguments", Call::new("book", ints(&[2]))),
        ("another ETA", at),
        ("another queue", elsewhere),
        ("another header", marked),
    ]
}

#[tokio::test(start_paused = true)]
async fn a_call_that_another_worker_returns_runs_beside_the_first() {
    for (what, call) in other_calls().into_iter().chain([("an identical call", book())]) {
        let shop = Shop::new();
        // The second call stays with another worker until the first one runs here.
        let queue = call.options.queue.clone().unwrap_or_else(|| "celery".to_owned());
        shop.rig.send(RANDOM, call).await;
        let connection = shop.rig.connection().await;
        let (other, mut inbox) = connection.open_session(Prefetch::Session(1)).await.unwrap();
        other.subscribe(&Subscription::new(queue)).await.unwrap();
        inbox.recv().await.unwrap();
        let worker = shop.rig.start();
        shop.rig.send(RANDOM, book()).await;
        shop.wait_for_runs("the first call", 1).await;
        other.close().await;
        shop.wait_for_runs(what, 2).await;
        shop.go.send_replace(true);
        worker.end(Shutdown::Warm).await.unwrap();
    }
}

#[tokio::test]
async fn another_call_runs_after_a_lost_acknowledgement_and_the_first_does_not() {
    for (what, call) in other_calls() {
        let (mut shop, folder) = (Shop::new(), Folder::new());
        shop.rig.settings.statedb = Some(folder.file("state"));
        let worker = shop.rig.start();
        shop.rig.send(RANDOM, book()).await;
        shop.wait_for_runs("the first call", 1).await;
        shop.rig.transport.halt();
        shop.go.send_replace(true);
        worker.end(Shutdown::Warm).await.unwrap();
        shop.rig.transport.resume();
        shop.send_returned(call).await;

        // The first call waits in its queue while the worker only sees the second.
        let connection = shop.rig.connection().await;
        let (other, mut inbox) = connection.open_session(Prefetch::Session(1)).await.unwrap();
        other.subscribe(&Subscription::new("celery")).await.unwrap();
        inbox.recv().await.unwrap();
        let worker = shop.rig.start();
        shop.wait_for_runs(what, 2).await;
        other.close().await;
        shop.rig.send("last", book()).await;
        shop.rig.result("last").await;
        worker.end(Shutdown::Warm).await.unwrap();
        let left = shop.rig.len("celery").await;
        assert_eq!((*shop.runs.lock().unwrap(), left), (3, 0), "{what}");
    }
}

#[tokio::test]
async fn an_identical_call_runs_after_a_restart() {
    let (mut shop, folder) = (Shop::new(), Folder::new());
    shop.rig.settings.statedb = Some(folder.file("state"));
    shop.go.send_replace(true);
    let worker = shop.rig.start();
    shop.rig.send(RANDOM, book()).await;
    shop.wait_for_runs("the first call", 1).await;
    worker.end(Shutdown::Warm).await.unwrap();
    shop.send_returned(book()).await;
    let worker = shop.rig.start();
    shop.wait_for_runs("the second call", 2).await;
    worker.end(Shutdown::Warm).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_identical_call_that_waited_runs_after_a_lost_connection() {
    let mut shop = Shop::new();
    shop.rig.settings.concurrency = 1;
    shop.go.send_replace(true);
    let worker = shop.rig.start();
    shop.rig.send(RANDOM, book()).await;
    shop.rig.result(RANDOM).await;
    // Another task takes the only slot, so that the second call waits.
    shop.go.send_replace(false);
    shop.rig.send("slow", book()).await;
    shop.wait_for_runs("the slow task", 2).await;
    shop.rig.send(RANDOM, book()).await;
    let received = async |count| (worker.counters.received.value() == count).then_some(());
    eventually("the second call", || received(3)).await;
    shop.rig.transport.sever();
    eventually("the slow task and the second call again", || received(5)).await;
    shop.go.send_replace(true);
    shop.wait_for_runs("both", 4).await;
    worker.end(Shutdown::Warm).await.unwrap();
}
