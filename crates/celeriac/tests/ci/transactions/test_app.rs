//! A `TestApp` follows the transactions in which it sends.

use std::time::Duration;

use celeriac::extract::State;
use celeriac::testing::TestApp;
use celeriac::workflow::chord;
use celeriac::{App, TaskError};
use celeriac_testkit::{Postgres, free_port, unique_name};

use super::support::{Database, add, call, client, soon, total};

fn ids(app: &TestApp) -> String {
    Vec::from_iter(app.sent().into_iter().map(|sent| sent.id)).join(" ")
}

#[tokio::test]
async fn it_delivers_at_the_commit_and_needs_no_schema() {
    let (database, of_test) = (Database::new(), Database::new());
    let app = TestApp::new(database.builder()).unwrap().with_worker_for(["mail"]);
    let mut client = of_test.client().await;
    app.start_worker().await;

    let tx = client.transaction().await.unwrap();
    let summed = app.start_in(&tx, chord([add::new(1, 1), add::new(2, 2)], total::s())).await.unwrap();
    let mailed = app.send_in(&tx, add::new(3, 4).queue("mail")).await.unwrap();
    soon(app.run_until_idle()).await;
    assert_eq!((app.sent(), mailed.ready().await), (vec![], Ok(false)));
    tx.commit().await.unwrap();
    // Only the background task asks the server here.
    assert_eq!((soon(summed.get()).await, soon(mailed.get()).await), (Ok(6), Ok(7)));
    assert_eq!(app.assert_sent(add::new(3, 4)).queue.as_deref(), Some("mail"));
    for database in [database, of_test] {
        let traces = "SELECT to_regnamespace('celeriac'), count(*) FROM pg_largeobject_metadata";
        assert_eq!(database.sql(traces), "|0");
    }
}

#[tokio::test]
async fn it_drops_what_is_rolled_back_and_keeps_the_order() {
    let database = Database::new();
    let (app, mut client) = (TestApp::new(database.builder()).unwrap(), database.client().await);
    let tx = client.transaction().await.unwrap();
    let dropped = app.send_in(&tx, call("dropped")).await.unwrap();
    tx.rollback().await.unwrap();

    let mut tx = client.transaction().await.unwrap();
    app.send_in(&tx, call("first")).await.unwrap();
    for (name, is_kept) in [("undone", false), ("released", true)] {
        let mut outer = tx.transaction().await.unwrap();
        let inner = outer.transaction().await.unwrap();
        app.send_in(&inner, call(&format!("{name}-inner"))).await.unwrap();
        inner.commit().await.unwrap();
        app.send_in(&outer, call(name)).await.unwrap();
        if is_kept { outer.commit().await } else { outer.rollback().await }.unwrap();
    }
    app.send(call("outside")).await.unwrap();
    tx.commit().await.unwrap();
    app.send(call("after")).await.unwrap();
    assert_eq!(ids(&app), "outside first released-inner released after");

    let tx = client.transaction().await.unwrap();
    let last = app.send_in(&tx, call("last")).await.unwrap();
    tx.commit().await.unwrap();
    assert!(ids(&app).ends_with("after last"));
    soon(app.run_due()).await;
    assert_eq!((last.ready().await, dropped.ready().await), (Ok(true), Ok(false)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn it_is_idle_only_after_what_its_tasks_commit() {
    #[celeriac::task]
    async fn count_down(State(app): State<App>, url: String, left: u32) -> Result<(), TaskError> {
        let mut client = client(&url).await;
        let tx = client.transaction().await?;
        if left > 0 {
            app.send_in(&tx, count_down::new(url, left - 1).countdown(Duration::from_secs(3600))).await?;
        }
        Ok(tx.commit().await?)
    }
    let database = Database::new();
    let app = TestApp::new(database.builder().task(count_down)).unwrap();
    app.send(count_down::new(database.url(), 5)).await.unwrap();
    soon(app.advance(Duration::from_secs(3 * 3600))).await;
    assert_eq!(app.sent().len(), 5);
}

#[tokio::test]
async fn a_role_without_large_objects_is_followed_too() {
    let (database, role) = (Database::new(), format!("role_{}", unique_name()));
    database.sql(&format!("CREATE ROLE {role}; REVOKE EXECUTE ON FUNCTION lo_create FROM PUBLIC"));
    let (app, mut client) = (TestApp::new(database.builder()).unwrap(), database.client().await);
    client.batch_execute(&format!("SET ROLE {role}")).await.unwrap();
    for id in ["dropped", "kept"] {
        let tx = client.transaction().await.unwrap();
        app.send_in(&tx, call(id)).await.unwrap();
        if id == "kept" { tx.commit().await } else { tx.rollback().await }.unwrap();
    }
    assert_eq!(ids(&app), "kept");
}

#[tokio::test]
#[should_panic(expected = "wait in an open transaction until its commit: 1")]
async fn a_missing_commit_is_named() {
    let database = Database::new();
    let (app, mut client) = (TestApp::new(database.builder()).unwrap(), database.client().await);
    let tx = client.transaction().await.unwrap();
    app.send_in(&tx, add::new(1, 2)).await.unwrap();
    app.assert_sent(add::new(1, 2));
}

async fn assert_sends_at_once(broker: &str) {
    let database = Database::new();
    let (app, mut client) =
        (TestApp::new(database.builder().broker(broker)).unwrap(), database.client().await);
    let tx = client.transaction().await.unwrap();
    let result = app.send_in(&tx, call("early")).await.unwrap();
    soon(app.run_until_idle()).await;
    assert_eq!((ids(&app), result.ready().await), ("early".to_owned(), Ok(true)), "{broker}");
}

#[tokio::test]
async fn without_a_server_to_ask_it_sends_at_once() {
    assert_sends_at_once("memory://").await;
    assert_sends_at_once(&format!("postgresql://app@127.0.0.1:{}/shop", free_port())).await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn another_server_is_not_believed() {
        let other = Postgres::start();
        assert_sends_at_once(&other.url("postgres")).await;
    }

    #[tokio::test]
    #[should_panic(expected = "cannot ask whether a transaction has committed")]
    async fn a_stopped_server_fails_the_test() {
        let server = Postgres::start();
        let database = Database::on(&server);
        let (app, mut client) = (TestApp::new(database.builder()).unwrap(), database.client().await);
        let tx = client.transaction().await.unwrap();
        app.send_in(&tx, call("open")).await.unwrap();
        // The server ends the transaction only with its own end.
        server.crash();
        app.sent();
    }
}
