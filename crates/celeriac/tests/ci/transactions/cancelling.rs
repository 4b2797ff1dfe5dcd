//! Workflows of a service that are started and revoked in transactions.

use std::sync::Arc;
use std::time::Duration;

use celeriac::extract::State;
use celeriac::workflow::{chain, chord};
use celeriac::{App, ResultError, TaskCall, TransactionError};
use celeriac_testkit::unique_name;
use tokio::sync::{Semaphore, mpsc};

use super::support::{Database, add, soon, total};

const DAY: Duration = Duration::from_hours(24);

#[derive(Clone)]
struct Gate {
    started: mpsc::UnboundedSender<i64>,
    passes: Arc<Semaphore>,
}

#[celeriac::task(name = "gated", concurrency_limit = 1)]
async fn gated(State(gate): State<Gate>, number: i64) -> i64 {
    gate.started.send(number).unwrap();
    gate.passes.acquire().await.unwrap().forget();
    number
}

#[celeriac::task(name = "plain")]
async fn plain(State(gate): State<Gate>, number: i64) -> i64 {
    gate.started.send(number).unwrap();
    gate.passes.acquire().await.unwrap().forget();
    number
}

fn service(database: &Database, slots: usize) -> (App, mpsc::UnboundedReceiver<i64>, Arc<Semaphore>) {
    let ((started, starts), passes) = (mpsc::unbounded_channel(), Arc::new(Semaphore::new(0)));
    let builder =
        App::builder("shop").postgres(database.url()).state(Gate { started, passes: passes.clone() });
    let builder = builder.config(|config| {
        (config.worker_concurrency, config.worker_prefetch_multiplier) = (Some(slots), Some(4));
    });
    (builder.task(add).task(total).task(gated).task(plain).build().unwrap(), starts, passes)
}

async fn until(database: &Database<'_>, condition: &str) {
    while database.sql(&format!("SELECT {condition}")) != "t" {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn assert_revoked(app: &App, id: &str) {
    let outcome = soon(app.result::<i64>(id).get()).await;
    assert!(matches!(outcome, Err(ResultError::Revoked(_))), "{outcome:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_workflow_and_its_writes_commit_together() {
    let database = Database::new();
    let ((app, ..), mut client) = (service(&database, 2), database.client().await);
    let flow = || chord([add::new(1, 2), add::new(3, 4)], total::s());
    let status = |id: &str| database.sql(&format!("SELECT celeriac.status_of('{id}')"));
    let open_chords = || database.sql("SELECT count(*) FROM celeriac.chord WHERE size > 0");

    let tx = client.transaction().await.unwrap();
    let undone = app.start_in(&tx, flow()).await.unwrap();
    tx.rollback().await.unwrap();
    assert_eq!((status(undone.id()), open_chords()), (String::new(), "0".to_owned()));

    let tx = client.transaction().await.unwrap();
    let committed = app.start_in(&tx, flow()).await.unwrap();
    tx.commit().await.unwrap();
    let plain_start = app.start(flow()).await.unwrap();
    assert_eq!(
        [status(committed.id()), status(plain_start.id()), open_chords()],
        ["waiting", "waiting", "2"]
    );
    tokio::spawn(app.worker().run());
    assert_eq!(soon(committed.get()).await, Ok(10));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_announces_only_generated_ids() {
    let database = Database::new();
    let ((app, ..), mut client) = (service(&database, 1), database.client().await);
    let tx = client.transaction().await.unwrap();
    app.start_in(&tx, chain![add::new(1, 2), add::s(3).task_id("order-42")]).await.unwrap();
    let generated = app.start_in(&tx, chain![add::new(1, 2), add::s(3)]).await.unwrap();
    tx.commit().await.unwrap();
    let announced =
        "SELECT id, celeriac.json_of(details) ->> 'task', expires_at > now() + interval '30 days'";
    assert_eq!(
        database.sql(&format!("{announced} FROM celeriac.result")),
        format!("{}|add|t", generated.id())
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_role_that_only_sends_keeps_its_transaction() {
    let (database, role) = (Database::new(), format!("role_{}", unique_name()));
    let ((app, ..), mut client) = (service(&database, 1), database.client().await);
    app.send(add::new(0, 0).task_id("first")).await.unwrap();
    database.sql(&format!(
        "CREATE ROLE {role}; GRANT USAGE ON SCHEMA celeriac TO {role};
        GRANT SELECT ON ALL TABLES IN SCHEMA celeriac TO {role}; GRANT INSERT ON celeriac.message TO {role}"
    ));
    let tx = client.transaction().await.unwrap();
    tx.batch_execute(&format!("SET LOCAL ROLE {role}")).await.unwrap();
    let summed = app.start_in(&tx, chord([add::new(1, 2), add::new(3, 4)], total::s())).await;
    assert!(matches!(summed, Err(TransactionError::Unsuitable(_))));
    assert!(matches!(app.revoke_in(&tx, "first").await, Err(TransactionError::Unsuitable(_))));
    app.start_in(&tx, chain![add::new(1, 2).task_id("second"), add::s(3)]).await.unwrap();
    tx.commit().await.unwrap();
    assert_eq!(database.messages("task_id"), "first second");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_revoke_counts_from_its_commit_and_blocks_nobody() {
    let database = Database::new();
    let (app, mut starts, passes) = service(&database, 2);
    passes.add_permits(100);
    let (mut client, mut other) = (database.client().await, database.client().await);
    let parts = [plain::new(1), plain::new(2).countdown(DAY)];
    let cancelled = app.start(chain![chord(parts, total::s()), plain::s()]).await.unwrap();
    let kept = app.start(chain![plain::new(7), add::s(1)]).await.unwrap();

    let (open, tx) = (other.transaction().await.unwrap(), client.transaction().await.unwrap());
    for id in [cancelled.id(), kept.id(), "unknown"] {
        app.revoke_in(&open, id).await.unwrap();
    }
    soon(app.revoke("unknown")).await.unwrap();
    // Its sender is gone at the commit, so a sweep has to settle it.
    soon(service(&database, 1).0.revoke_in(&tx, cancelled.id())).await.unwrap();
    tx.commit().await.unwrap();
    assert_eq!(database.sql(&format!("SELECT celeriac.is_revoked('{}', NULL)", cancelled.id())), "t");

    tokio::spawn(app.worker().run());
    assert_eq!(soon(kept.get()).await, Ok(8));
    soon(until(&database, "NOT EXISTS (SELECT FROM celeriac.message)")).await;
    assert_revoked(&app, cancelled.id()).await;
    assert_eq!((starts.try_recv().ok(), starts.try_recv().ok()), (Some(7), None));
    open.rollback().await.unwrap();
}

/// The first task holds the only slot or the only permit, so the workflow waits in the worker or in the limit store.
async fn a_waiting_step_is_skipped(slots: usize, call: fn(i64) -> TaskCall<i64>, is_waiting: &str) {
    let database = Database::new();
    let ((app, mut starts, passes), mut client) = (service(&database, slots), database.client().await);
    tokio::spawn(app.worker().run());
    app.send(call(1)).await.unwrap();
    assert_eq!(soon(starts.recv()).await, Some(1));
    let flow = app.start(chain![call(2).task_id("second"), add::s(1)]).await.unwrap();
    soon(until(&database, &format!("EXISTS (SELECT FROM celeriac.{is_waiting} AND task_id = 'second')")))
        .await;

    let (later, tx) = (service(&database, 1).0, client.transaction().await.unwrap());
    later.revoke_in(&tx, flow.id()).await.unwrap();
    tx.commit().await.unwrap();
    assert_revoked(&later, flow.id()).await;
    passes.add_permits(100);
    assert_revoked(&later, "second").await;
    assert!(starts.try_recv().is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_in_the_limit_store_is_skipped() {
    a_waiting_step_is_skipped(4, gated::new, "limit_entry WHERE permit IS NULL").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prefetched_step_is_skipped() {
    a_waiting_step_is_skipped(1, plain::new, "message WHERE owner IS NOT NULL").await;
}
