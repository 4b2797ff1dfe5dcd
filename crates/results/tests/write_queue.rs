//! Results that are queued in memory while Redis is unavailable.

use std::time::Duration;

use celeriac_protocol::result::Exception;
use celeriac_protocol::{State, TaskMeta};
use celeriac_results::conformance::id;
use celeriac_results::{Error, ResultStore, Retry, Settings};
use celeriac_testkit::{Proxy, Redis, free_port};
use futures_util::FutureExt;
use futures_util::future::join_all;
use tokio::runtime::Runtime;

use crate::redis;

/// `hold` does not wait for Redis. `store` waits until all earlier results are written, too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn queued_results_are_written_in_order_when_redis_is_back() {
    let server = Redis::start();
    let store = redis::open(&server.url(0), Settings::default());
    let ids: Vec<_> = (0..300).map(|_| id()).collect();
    store.hold(&TaskMeta::started(&ids[0], 1, "a@b"), None).await.unwrap();
    server.kill();
    for id in &ids {
        store.hold(&TaskMeta::started(id, 1, "a@b"), None).await.unwrap();
        store.hold(&TaskMeta { state: State::Failure, ..TaskMeta::success(id, 1) }, None).await.unwrap();
    }
    let last = TaskMeta::success(id(), 2);
    let mut stored = std::pin::pin!(store.store(&last, None));
    assert!(stored.as_mut().now_or_never().is_none());
    server.restart();
    stored.await.unwrap();
    for id in &ids {
        assert_eq!(store.fetch(id).await.unwrap().state, State::Failure);
    }
    assert_eq!(store.fetch(&last.id).await.unwrap(), last);
    store.close().await;
}

/// A worker ends the runtime of its tasks before it closes the store.
#[test]
fn queued_results_survive_the_runtime_that_queued_them() {
    let server = Redis::start();
    let (tasks, rest) = (Runtime::new().unwrap(), Runtime::new().unwrap());
    let open = || redis::open(&server.url(0), Settings::default());
    let (store, meta) = (open(), TaskMeta::success(id(), 1));
    server.kill();
    tasks.block_on(store.hold(&meta, None)).unwrap();
    tasks.shutdown_background();
    server.restart();
    rest.block_on(store.close());
    assert_eq!(rest.block_on(open().fetch(&meta.id)).unwrap(), meta);
}

/// Callers get an error when there are no retries left, or when the store is closed.
#[tokio::test(start_paused = true)]
async fn results_that_cannot_be_written_are_reported() {
    // There is no server at this port. The paused clock advances while all tasks wait.
    let url = format!("redis://127.0.0.1:{}/0", celeriac_testkit::free_port());
    for retry in [Retry { limit: Some(1), ..Retry::default() }, Retry::default()] {
        let store = redis::open(&url, Settings { retry, ..Settings::default() });
        store.hold(&TaskMeta::success("held", 1), None).await.unwrap();
        let waiting = tokio::spawn({
            let store = store.clone();
            async move { store.store(&TaskMeta::success("waits", 1), None).await }
        });
        tokio::task::yield_now().await;
        if retry.limit.is_none() {
            store.close().await;
            let late = store.hold(&TaskMeta::success("late", 1), None).await;
            assert!(matches!(late, Err(Error::Unavailable { .. })), "{late:?}");
        }
        let answer = waiting.await.unwrap();
        assert!(matches!(answer, Err(Error::Unavailable { .. })), "{answer:?}");
        store.close().await;
    }
}

/// With `Retry::always`, callers wait until Redis is available or the store is closed.
#[tokio::test(start_paused = true)]
async fn reads_are_retried_if_the_settings_say_so() {
    // There is no server at this port yet. The paused clock advances while all tasks wait.
    let port = free_port();
    let open = |always| {
        let retry = Retry { always, ..Retry::default() };
        redis::open(&format!("redis://127.0.0.1:{port}/0"), Settings { retry, ..Settings::default() })
    };
    let impatient = open(false);
    for outcome in [impatient.fetch("x").await, impatient.wait("x").await] {
        assert!(matches!(outcome, Err(Error::Unavailable { .. })), "{outcome:?}");
    }
    let (patient, closed) = (open(true), open(true));
    let mut reads = std::pin::pin!(join_all([patient.fetch("x"), patient.fetch("y")]));
    let mut in_vain = std::pin::pin!(join_all([closed.fetch("x"), closed.wait("x")]));
    tokio::select! {
        outcomes = &mut reads => panic!("{outcomes:?}"),
        outcomes = &mut in_vain => panic!("{outcomes:?}"),
        () = tokio::time::sleep(Duration::from_secs(3600)) => {}
    }
    closed.close().await;
    for outcome in in_vain.await {
        assert!(matches!(outcome, Err(Error::Unavailable { .. })), "{outcome:?}");
    }
    let server = Redis::start();
    tokio::time::resume();
    Proxy::start_on(port, server.port());
    for (outcome, id) in reads.await.into_iter().zip(["x", "y"]) {
        assert_eq!(outcome.unwrap(), TaskMeta::pending(id));
    }
    patient.close().await;
}

mod long {
    use super::*;

    /// When the queue is full, `hold` waits like `store`.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_queue_is_limited() {
        let server = Redis::start();
        let store = redis::open(&server.url(0), Settings::default());
        store.store(&TaskMeta::success(id(), 0), None).await.unwrap();
        server.kill();
        let megabyte = "x".repeat(1 << 20);
        let mut ids = Vec::new();
        let last = loop {
            let meta = TaskMeta::success(id(), megabyte.as_str());
            ids.push(meta.id.clone());
            let mut held = Box::pin({
                let store = store.clone();
                async move { store.hold(&meta, None).await }
            });
            // The first call tries to reach Redis for a while.
            if ids.len() == 1 {
                held.await.unwrap();
            } else if held.as_mut().now_or_never().is_none() {
                break held;
            }
        };
        assert_eq!(ids.len(), 65);
        server.restart();
        last.await.unwrap();
        store.store(&TaskMeta::success(id(), 0), None).await.unwrap();
        for id in &ids {
            assert_eq!(store.fetch(id).await.unwrap().state, State::Success);
        }
        store.close().await;
    }

    /// A state that was queued in one worker may be written after another worker has stored the final state.
    #[tokio::test(start_paused = true)]
    async fn queued_results_replace_no_final_state() {
        let (server, port) = (Redis::start(), free_port());
        let late = redis::open(&format!("redis://127.0.0.1:{port}/0"), Settings::default());
        let ids: Vec<_> = (0..2).map(|_| id()).collect();
        let error = Exception::new("ValueError", "builtins", "it broke");
        for id in &ids {
            late.hold(&TaskMeta::started(id, 1, "a@b"), None).await.unwrap();
        }
        let retried = TaskMeta::retry(&ids[0], error.clone(), None);
        late.hold(&retried, None).await.unwrap();
        tokio::time::resume();
        let store = redis::open(&server.url(0), Settings::default());
        let failed = TaskMeta::failure(&ids[1], error, None);
        store.store(&failed, None).await.unwrap();
        Proxy::start_on(port, server.port());
        // This is written after all queued states.
        late.store(&TaskMeta::success(id(), 1), None).await.unwrap();
        for meta in [retried, failed] {
            assert_eq!(store.fetch(&meta.id).await.unwrap(), meta);
        }
        // A state that was not delayed replaces a failure, because the task may run again.
        let again = TaskMeta::started(&ids[1], 1, "a@b");
        late.hold(&again, None).await.unwrap();
        assert_eq!(store.fetch(&ids[1]).await.unwrap(), again);
        store.close().await;
        late.close().await;
    }
}
