use std::sync::Arc;

use celeriac_protocol::result::Exception;
use celeriac_protocol::{State, TaskMeta, Value};
use celeriac_results::{MemoryStore, ResultStore, Settings};

use super::mark_revoked;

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
