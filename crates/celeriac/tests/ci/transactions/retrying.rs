//! Failed tasks whose rows keep their messages.

use celeriac::App;
use celeriac_worker::failed::Rows;

use super::support::{Database, add, call};

/// An app whose task `failed` has its message in a row.
async fn with_failure(database: &Database<'_>) -> App {
    let app = App::builder("shop").postgres(database.url()).task(add).build().unwrap();
    app.send(call("failed")).await.unwrap();
    database.sql(
        "WITH sent AS (DELETE FROM celeriac.message RETURNING *)
        INSERT INTO celeriac.result (id, stored_at, state, details, meta, facts, envelope, body)
        SELECT task_id, now(), 'FAILURE', '', '', jsonb_build_object('exchange', '', 'routing_key', queue), envelope, body
        FROM sent",
    );
    app
}

#[tokio::test]
async fn a_row_is_retried_once() {
    let database = Database::new();
    let app = with_failure(&database).await;
    let new_id = app.retry_failed("failed").await.unwrap().unwrap();
    for id in ["failed", "unknown"] {
        assert_eq!(app.retry_failed(id).await.unwrap(), None);
    }
    assert_eq!(database.messages("task_id"), new_id);
}

#[tokio::test]
async fn a_task_whose_row_has_gone_is_not_sent_without_its_body() {
    let database = Database::new();
    let app = with_failure(&database).await;
    let mut reader = app.producer().failed_store().unwrap().read_with(Rows::ALL).await.unwrap();
    let task = reader.next().await.unwrap().unwrap();
    database.sql("DELETE FROM celeriac.result");
    let new_id = "00000000-0000-4000-8000-000000000000";
    assert!(!app.producer().retry_failed(&mut reader, &task, new_id).await.unwrap());
    reader.close().await;
    assert_eq!(database.messages("task_id"), "");
}
