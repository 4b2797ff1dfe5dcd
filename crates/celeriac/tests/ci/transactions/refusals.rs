use std::error::Error;

use celeriac::testing::TestApp;
use celeriac::{App, Transaction, TransactionError};
use celeriac_testkit::{Postgres, unique_name};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::support::{Database, call, client};

/// Any driver that lets the server find the types of the parameters.
struct Plain<'a>(&'a Client);

impl Transaction for Plain<'_> {
    async fn query(
        &mut self,
        sql: &str,
        text: &str,
        bytes: &[u8],
    ) -> Result<String, Box<dyn Error + Send + Sync>> {
        Ok(self.0.query_one(sql, &[&text, &bytes]).await?.try_get("answer")?)
    }
}

/// Checks the error of a send after some statements, and that the connection is usable afterwards.
async fn assert_refused(app: &App, client: &Client, before: &str, reason: &str) {
    client.batch_execute(before).await.unwrap();
    let error = app.send_in(Plain(client), call("refused")).await.unwrap_err();
    assert!(error.to_string().contains(reason), "{error}");
    client.batch_execute("SELECT 1; COMMIT").await.unwrap();
}

#[tokio::test]
async fn a_transaction_that_cannot_send_stays_usable() {
    let (database, other) = (Database::new(), Database::new());
    let (app, client) = (database.app(), database.client().await);
    let elsewhere = format!("in the database {}, and the broker is in {}", other.name, database.name);
    assert_refused(&app, &other.client().await, "BEGIN", &elsewhere).await;
    let on_memory = App::builder("shop").broker("memory://").build().unwrap();
    assert_refused(&on_memory, &client, "BEGIN", "the memory transport cannot send in a transaction").await;
    let test = TestApp::new(database.builder()).unwrap();
    for app in [&app, &*test] {
        assert_refused(app, &client, "BEGIN READ ONLY", "it is read-only").await;
        assert_refused(app, &client, "", "no open transaction").await;
    }
    assert_eq!(test.sent(), []);

    let role = format!("role_{}", unique_name());
    let as_role = format!("BEGIN; SET LOCAL ROLE {role}");
    database.sql(&format!("CREATE ROLE {role}"));
    for right in ["USAGE ON SCHEMA", "SELECT ON ALL TABLES IN SCHEMA", "INSERT ON ALL TABLES IN SCHEMA"] {
        assert_refused(&app, &client, &as_role, &format!("migrate --sql --role {role}")).await;
        database.sql(&format!("GRANT {right} celeriac TO {role}"));
    }
    client.batch_execute(&as_role).await.unwrap();
    app.send_in(Plain(&client), call("allowed")).await.unwrap();
    client.batch_execute("COMMIT").await.unwrap();
    assert_eq!(database.messages("task_id"), "allowed");
}

#[tokio::test]
async fn the_caller_gets_the_error_of_its_driver() {
    let database = Database::new();
    let mut client = database.client().await;
    let tx = client.transaction().await.unwrap();
    tx.batch_execute("SELECT 1 / 0").await.unwrap_err();
    let Err(TransactionError::Statement(error)) = database.app().send_in(&tx, call("late")).await else {
        panic!()
    };
    let code = error.downcast_ref::<tokio_postgres::Error>().unwrap().code();
    assert_eq!(code, Some(&SqlState::IN_FAILED_SQL_TRANSACTION));
}

#[tokio::test]
async fn a_replica_and_a_clone_are_refused_but_not_a_restarted_server() {
    let server = Postgres::start();
    let database = Database::on(&server);
    let app = database.app();
    for id in ["before", "after"] {
        let mut client = database.client().await;
        let tx = client.transaction().await.unwrap();
        app.send_in(&tx, call(id)).await.unwrap();
        tx.commit().await.unwrap();
        server.restart();
    }
    let standby = server.standby();
    let copy = client(&standby.url(&database.name)).await;
    assert_refused(&app, &copy, "BEGIN", "on a replica").await;
    standby.promote();
    assert_refused(&app, &copy, "BEGIN", "of another server").await;
    assert_eq!(database.messages("task_id"), "before after");
}
