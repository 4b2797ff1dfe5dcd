//! What administrators do with the database: dumps, restores, copies and failovers.

use std::io::Write;
use std::process::{Command, Stdio};

use celeriac_broker::{Address, Queue, Transport};
use celeriac_postgres::admin;
use celeriac_protocol::Message;
use celeriac_testkit::Postgres;

use crate::support::*;

fn dump(url: &str, options: &[&str]) -> String {
    let output = Command::new("pg_dump").args(options).arg(url).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn restore(database: &Database<'_>, script: &str) {
    let mut psql = Command::new("psql");
    psql.args(["-Xq", "-v", "ON_ERROR_STOP=1"])
        .arg(database.url())
        .stdin(Stdio::piped())
        .stdout(Stdio::null());
    let mut psql = psql.spawn().unwrap();
    psql.stdin.take().unwrap().write_all(script.as_bytes()).unwrap();
    assert!(psql.wait().unwrap().success());
}

#[tokio::test]
async fn a_process_that_has_seen_the_schema_waits_for_all_of_its_restore() {
    let database = Database::new();
    let shared = transport(&database.url());
    let connection = worker(&shared).await;
    send(&*database.client().await, &["restored"]).await;
    let sections =
        ["pre-data", "data", "post-data"].map(|section| dump(&database.url(), &["--section", section]));
    database.sql("SET client_min_messages = error; DROP SCHEMA celeriac CASCADE");
    assert!(soon(connection.closed()).await.is_recoverable());
    // If a poll has ended the worker, its link for requests may still be open. The first call ends that too.
    if let Ok(on_old_link) = shared.connect().await {
        assert!(on_old_link.queue_len("q").await.unwrap_err().is_recoverable());
    }
    for (section, reason) in sections.iter().zip(["is gone", "lacks tables or keys", "lacks tables or keys"])
    {
        let error = shared.connect().await.err().unwrap();
        assert!(error.is_recoverable() && error.to_string().contains(reason), "{error}");
        restore(&database, section);
    }
    assert_eq!(Consumer::new(&*worker(&shared).await, "q", 1).await.bodies(1).await, ["restored"]);
}

#[tokio::test]
async fn a_role_with_the_printed_permissions_can_dump() {
    let database = Database::new();
    let url = format!("postgresql://{0}:secret@127.0.0.1:{1}/{0}", database.name, database.server.port());
    database.sql(&format!("CREATE ROLE {} LOGIN PASSWORD 'secret'", database.name));
    database.session(&admin::script(&transport(&url), None).unwrap()).await;
    assert!(dump(&url, &[]).contains("message_id_seq"));
}

#[tokio::test]
async fn a_purge_of_a_copy_leaves_no_task_and_one_of_the_original_leaves_those_of_its_workers() {
    let (production, staging) = (Database::new(), Database::new());
    let client = production.client().await;
    send(&*client, &["held", "waiting"]).await;
    let mut consumer = Consumer::new(&*client, "q", 1).await;
    consumer.next().await;
    restore(&staging, &dump(&production.url(), &[]));
    assert_eq!((staging.client().await.purge("q").await, client.purge("q").await), (Ok(2), Ok(1)));
}

#[tokio::test]
async fn a_copy_without_rows_or_without_the_values_of_its_sequences_works() {
    let original = Database::new();
    send(&*original.client().await, &["old"]).await;
    let whole = dump(&original.url(), &[]);
    let replicated = String::from_iter(
        whole.split_inclusive('\n').filter(|line| !line.starts_with("SELECT pg_catalog.setval")),
    );
    for (script, expected) in
        [(dump(&original.url(), &["--schema-only"]), &["new"][..]), (replicated, &["old", "new"])]
    {
        let copy = Database::new();
        restore(&copy, &script);
        let client = copy.client().await;
        send(&*client, &["new"]).await;
        assert_eq!(Consumer::new(&*client, "q", 9).await.bodies(expected.len()).await, expected);
        assert_eq!(copy.sql("SELECT number FROM celeriac.version"), "3");
    }
}

#[tokio::test]
async fn commands_pass_a_standby_that_is_promoted_just_after_the_installation() {
    let primary = Postgres::start();
    let standby = primary.standby();
    migrate(&primary.url("postgres")).await;
    standby.catch_up_with(&primary);
    standby.promote();
    let connection = transport(&standby.url("postgres")).connect().await.unwrap();
    declare(&*connection, Queue { durable: false, auto_delete: true, ..Queue::new("mailbox") }).await;
    connection.publish(&Address::queue("mailbox"), Message::default()).await.unwrap();
    assert_eq!(connection.queue_len("mailbox").await, Ok(1));
    dump(&standby.url("postgres"), &[]);
}

/// The removal of a dead row cancels queries on a standby.
#[tokio::test]
async fn an_idle_worker_changes_no_row_that_a_standby_has() {
    let database = Database::new();
    database.client().await;
    let worker = database.worker().await;
    let _consumer = Consumer::new(&*worker, "q", 1).await;
    let versions =
        "SELECT string_agg(xmin::text, ' ' ORDER BY id) FROM celeriac.owner WHERE lost_after = '60 s'";
    let (before, since) = (database.sql(versions), database.sql("SELECT now()"));
    database.until(&format!("SELECT max(renewed_at) > '{since}' FROM celeriac.lease"), "t").await;
    assert_eq!(database.sql(versions), before);
}
