use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use celeriac_protocol::result::Exception;
use celeriac_protocol::{State, TaskMeta, Value};
use celeriac_results::{Error, MemoryStore, ReplyTo, ResultStore, Settings};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::*;
use crate::execute::mark_revoked;

/// A store that is unavailable until its gate opens.
struct Gated {
    open: watch::Receiver<bool>,
    asked: AtomicUsize,
    stored: AtomicUsize,
}

#[async_trait]
impl ResultStore for Gated {
    fn name(&self) -> &'static str {
        "gated"
    }

    fn display_url(&self) -> String {
        "gated://".to_owned()
    }

    async fn store(&self, _: &TaskMeta, _: Option<&ReplyTo>) -> Result<(), Error> {
        self.asked.fetch_add(1, Ordering::Relaxed);
        let _ = self.open.clone().wait_for(|open| *open).await;
        self.stored.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    async fn expect(&self, _: &str) -> Result<(), Error> {
        Ok(())
    }

    async fn fetch(&self, id: &str) -> Result<TaskMeta, Error> {
        Ok(TaskMeta::pending(id))
    }

    async fn wait(&self, _: &str) -> Result<TaskMeta, Error> {
        std::future::pending().await
    }

    async fn forget(&self, _: &str) -> Result<(), Error> {
        Ok(())
    }

    fn reply_to(&self) -> Option<String> {
        None
    }

    async fn close(&self) {}
}

async fn until(what: impl Fn() -> bool) {
    let look = async {
        while !what() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), look).await.unwrap();
}

fn marking(
    store: &Arc<dyn ResultStore>,
) -> impl Fn(String) -> BoxFuture<'static, Result<(), String>> + use<> {
    let store = store.clone();
    move |id| {
        let store = store.clone();
        async move { mark_revoked(&store, &id).await.map_err(|error| error.to_string()) }.boxed()
    }
}

#[tokio::test]
async fn revoked_tasks_wait_for_an_unavailable_store_within_bounds() {
    let (gate, open) = watch::channel(false);
    let gated = Arc::new(Gated { open, asked: AtomicUsize::new(0), stored: AtomicUsize::new(0) });
    let store: Arc<dyn ResultStore> = gated.clone();
    let marks = RevokedResults::default();
    let mark = |ids| marks.store(ids, marking(&store));
    let stored = || gated.stored.load(Ordering::Relaxed);
    mark((0..CAPACITY).map(|id| id.to_string()).collect());
    mark(vec!["one too many".to_owned()]);
    until(|| gated.asked.load(Ordering::Relaxed) == CONCURRENCY).await;
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    assert_eq!((gated.asked.load(Ordering::Relaxed), stored()), (CONCURRENCY, 0));
    gate.send_replace(true);
    until(|| stored() == CAPACITY && marks.0.available_permits() == CAPACITY).await;
    mark(vec!["later".to_owned()]);
    until(|| stored() == CAPACITY + 1).await;
}

#[tokio::test]
async fn a_revoke_keeps_the_results_of_tasks_that_ended_or_run() {
    let store: Arc<dyn ResultStore> = Arc::new(MemoryStore::new(Settings::default()));
    let failure = Exception::new("ValueError", "builtins", "it broke");
    let known = [
        TaskMeta::success("done", Value::Int(1)),
        TaskMeta::failure("failed", failure, None),
        TaskMeta::started("runs", 1, "w1@test"),
    ];
    for meta in &known {
        store.store(meta, None).await.unwrap();
    }
    let marks = RevokedResults::default();
    marks.store(["done", "failed", "runs", "unknown"].map(str::to_owned).to_vec(), marking(&store));
    marks.settled().await;
    let mut states = Vec::new();
    for id in ["done", "failed", "runs", "unknown"] {
        states.push(store.fetch(id).await.unwrap().state);
    }
    assert_eq!(states, [State::Success, State::Failure, State::Started, State::Revoked]);
}
