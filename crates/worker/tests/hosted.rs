//! A worker with another executor than the one of native tasks.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use celeriac_protocol::{Map, Message, Properties, TaskMessage, Value};
use celeriac_worker::{
    Backend, Call, Executor, Expires, HostedExecutor, Observer, Origin, PoolStats, Registry, Request,
    RequestInfo, Revocation, Shutdown, TaskOptions, Worker,
};
use chrono::Utc;
use tokio::sync::watch;

use crate::support::{Rig, eventually, ints};

/// An executor that records requests as done, or only holds them.
#[derive(Default)]
struct Notes {
    noted: Mutex<Vec<String>>,
    #[expect(clippy::vec_box, reason = "requests come and go boxed")]
    waiting: Mutex<Vec<Box<Request>>>,
    only_holds: bool,
    boost: watch::Sender<usize>,
}

impl Notes {
    fn note(&self, what: &str, id: &str) {
        self.noted.lock().unwrap().push(format!("{what} {id}"));
    }

    async fn noted(&self, count: usize) -> Vec<String> {
        let noted = || Some(self.noted.lock().unwrap().clone()).filter(|noted| noted.len() == count);
        eventually("the notes", || async { noted() }).await
    }
}

#[async_trait]
impl Executor for Notes {
    fn concurrency(&self) -> usize {
        1
    }

    fn resize(&self, _: usize) {}

    fn submit(&self, request: Box<Request>) {
        self.waiting.lock().unwrap().push(request);
    }

    fn wake(&self) -> bool {
        if self.only_holds {
            return false;
        }
        for mut request in self.waiting.lock().unwrap().drain(..) {
            self.note("ran", &request.info.headers.id);
            request.ack();
        }
        false
    }

    fn prefetch_boost(&self) -> watch::Receiver<usize> {
        self.boost.subscribe()
    }

    fn load(&self) -> usize {
        0
    }

    fn discard_waiting(&self) {
        self.waiting.lock().unwrap().clear();
    }

    async fn idle(&self) {}

    fn terminate(&self, _: &RequestInfo, _: i32) {}

    fn cancel_late(&self) {}

    async fn cancel(&self) {
        self.note("cancelled", "all");
    }

    fn restart(&self) {}

    fn stats(&self) -> PoolStats {
        PoolStats {
            implementation: "notes",
            threads: None,
            processes: Vec::new(),
            max_tasks_per_child: None,
            writes: Map::new(),
        }
    }
}

#[async_trait]
impl Backend for Notes {
    async fn dismiss(&self, _: Box<Request>, why: celeriac_worker::Dismissal) {
        panic!("no task has limits: {why:?}");
    }

    async fn invalid(&self, _: &TaskMessage, _: &Origin, _: &str) {}

    async fn lost(&self, _: &TaskMessage, loss: celeriac_worker::Loss<'_>) -> Result<bool, String> {
        panic!("no worker dies: {loss:?}");
    }

    async fn has_ended(&self, _: &str, _: &str) -> Option<bool> {
        Some(false)
    }

    fn has_outage(&self) -> bool {
        false
    }

    async fn discard(&self, mut request: Box<Request>, revocation: Revocation) {
        self.note(revocation.state(), &request.info.headers.id);
        request.ack();
    }

    async fn unregistered(&self, message: &TaskMessage, origin: &Origin) {
        self.note(&origin.queue, &message.headers.id);
    }

    async fn mark_revoked(&self, ids: Vec<String>, _is_late: bool) -> Vec<String> {
        ids.iter().for_each(|id| self.note("revoked", id));
        Vec::new()
    }
}

#[async_trait]
impl Observer for Notes {
    async fn heartbeat(&self) {}

    async fn received(&self, info: &RequestInfo) {
        self.note("received", &info.headers.id);
    }

    fn minds_rejected(&self) -> bool {
        true
    }

    async fn rejected(&self, message: Message, origin: &Origin, reason: Option<String>) {
        let body = String::from_utf8_lossy(&message.body);
        self.note("rejected", &format!("{body} {} {}", origin.queue, reason.unwrap_or_default()));
    }
}

/// A worker with the declared task `elsewhere`, and its executor.
fn worker(rig: &Rig, notes: &Arc<Notes>) -> (Worker, HostedExecutor) {
    let mut registry = Registry::default();
    registry.declare("elsewhere", TaskOptions::default(), Default::default());
    let hosted = HostedExecutor { executor: notes.clone(), backend: notes.clone() };
    let worker = Worker::new(celeriac_worker::Parts { registry, ..rig.parts() });
    (worker, hosted)
}

#[tokio::test]
async fn all_tasks_go_to_the_hosted_executor_and_backend() {
    let rig = Rig::new();
    let notes = Arc::new(Notes::default());
    let (worker, hosted) = worker(&rig, &notes);
    let worker = worker.executor(move |parts| {
        assert_eq!(parts.settings.concurrency, 2);
        hosted
    });
    let handle = worker.shutdown_handle();
    let worker = tokio::spawn(worker.run());

    rig.send("runs", Call::new("elsewhere", ints(&[1]))).await;
    notes.noted(1).await;
    let mut late = Call::new("elsewhere", Vec::new());
    late.options.expires = Some(Expires::At(Utc::now() - chrono::TimeDelta::seconds(9)));
    rig.send("late", late).await;
    notes.noted(2).await;
    rig.send("unknown", Call::new("nobody", Vec::new())).await;
    assert_eq!(notes.noted(3).await, ["ran runs", "expired late", "celery unknown"]);
    rig.wait_for_len("dead", 1).await;
    assert_eq!(rig.len("celery").await, 0);

    handle.request(Shutdown::Warm);
    worker.await.unwrap().unwrap();
    assert_eq!(notes.noted(4).await[3], "cancelled all");
}

#[tokio::test]
async fn an_observer_is_notified() {
    let rig = Rig::new();
    let notes = Arc::new(Notes::default());
    let (worker, hosted) = worker(&rig, &notes);
    let worker = worker.executor(move |_| hosted).observer(notes.clone());
    let handle = worker.shutdown_handle();
    let worker = tokio::spawn(worker.run());
    rig.send("one", Call::new("elsewhere", Vec::new())).await;
    assert_eq!(notes.noted(2).await, ["received one", "ran one"]);
    let mut late = Call::new("elsewhere", Vec::new());
    late.options.expires = Some(Expires::At(Utc::now() - chrono::TimeDelta::seconds(9)));
    rig.send("late", late).await;
    assert_eq!(notes.noted(3).await[2], "expired late", "what is revoked is not told as received");
    let properties =
        Properties { content_type: Some("application/json".to_owned()), ..Properties::default() };
    rig.publish(Message { properties: properties.clone(), body: "{}".into(), ..Message::default() }).await;
    assert_eq!(notes.noted(4).await[3], "rejected {} celery ");
    let headers = Map::from_iter([("task", Value::Int(3)), ("id", "odd".into())]);
    rig.publish(Message { headers, properties, body: "[]".into() }).await;
    assert_eq!(notes.noted(5).await[4], "rejected [] celery task must be str, not int");
    handle.request(Shutdown::Warm);
    worker.await.unwrap().unwrap();
}

#[tokio::test]
async fn an_executor_can_raise_the_prefetch_limit_for_a_time() {
    let rig = Rig::new();
    let notes = Arc::new(Notes { only_holds: true, ..Notes::default() });
    let (worker, hosted) = worker(&rig, &notes);
    let worker = worker.executor(move |_| hosted);
    let handle = worker.shutdown_handle();
    for number in 0..40 {
        rig.send(&number.to_string(), Call::new("elsewhere", Vec::new())).await;
    }
    let worker = tokio::spawn(worker.run());
    rig.wait_for_len("celery", 36).await;
    notes.boost.send_replace(20);
    rig.wait_for_len("celery", 20).await;
    notes.boost.send_replace(0);
    rig.wait_for_len("celery", 36).await;
    // All have gone back, and are delivered in their order.
    let held = || -> Vec<String> {
        notes.waiting.lock().unwrap().iter().map(|request| request.info.headers.id.clone()).collect()
    };
    eventually("the first four", || async { (held() == ["0", "1", "2", "3"]).then_some(()) }).await;
    handle.request(Shutdown::Warm);
    worker.await.unwrap().unwrap();
}
