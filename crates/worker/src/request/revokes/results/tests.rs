use std::sync::Mutex;

use celeriac_protocol::result::Exception;
use celeriac_protocol::{State, TaskMeta, Value};
use celeriac_results::{MemoryStore, ResultStore, Settings};
use futures_util::FutureExt;
use tokio::time::Instant;

use super::*;
use crate::execute::mark_revoked;

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn all_revokes_outlast_an_outage_in_order_and_a_slow_store_gets_its_time() {
    let (marks, stored, back) =
        (RevokedResults::default(), Arc::new(Mutex::new(Vec::new())), Instant::now() + 60 * SECOND);
    let ids: Vec<_> = (0..2 * CAPACITY).map(|id| id.to_string()).collect();
    for half in ids.chunks(CAPACITY) {
        let stored = stored.clone();
        marks.store(half.to_vec(), move |mut batch, is_late| {
            if Instant::now() >= back {
                assert!(is_late);
                stored.lock().unwrap().extend(batch.drain(..batch.len().min(300)));
            }
            sleep(SECOND).map(|()| batch)
        });
    }
    assert_eq!(marks.settled(2 * SECOND).await, ids.len());
    marks.room().await;
    assert!(stored.lock().unwrap().len() >= CAPACITY);
    assert_eq!(marks.settled(2 * SECOND).await, 0);
    assert!(*stored.lock().unwrap() == ids);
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
    let mut states = Vec::new();
    for id in ["done", "failed", "runs", "unknown"] {
        mark_revoked(&store, id).await.unwrap();
        states.push(store.fetch(id).await.unwrap().state);
    }
    assert_eq!(states, [State::Success, State::Failure, State::Started, State::Revoked]);
}
