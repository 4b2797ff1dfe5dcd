//! The first installation, and the step from version 1.

use std::sync::atomic::{AtomicBool, Ordering};

use celeriac_broker::{Settlement, Transport};
use celeriac_postgres::admin;
use celeriac_testkit::Postgres;
use futures_util::future::join_all;

use crate::support::*;

const VERSION: &str = "SELECT number, oldest_client FROM celeriac.version";

/// The schema of 0.6.0, without tasks.
fn load_version_1(database: &Database<'_>) {
    let dump = include_str!("../../../tests/stored/brokers/0fe93dcd/postgresql/broker.sql");
    let file = celeriac_testkit::TempDir::new();
    let path = file.write(
        "dump.sql",
        format!("SET check_function_bodies = false;\n{dump}\nDELETE FROM celeriac.message"),
    );
    let mut psql = std::process::Command::new("psql");
    assert!(
        psql.args(["-Xq", "-v", "ON_ERROR_STOP=1", "-o", "/dev/null", "-f"])
            .arg(path)
            .arg(database.url())
            .status()
            .unwrap()
            .success()
    );
}

/// How 0.6.0 sends a task to the queue `q`.
fn old_send(id: &str, due: &str) -> String {
    let envelope = r#"{"body": "", "headers": {}, "properties": {"delivery_info": {}}}"#;
    format!("SELECT celeriac.send('', 'q', '{envelope}', '{id}', 0, '{id}', NULL, {due})")
}

#[tokio::test]
async fn fifty_first_starts_create_one_schema() {
    let server = Postgres::start();
    let database = Database::on(&server);
    database
        .sql(&format!("ALTER DATABASE {} SET default_transaction_isolation = serializable", database.name));
    // The socket asks for no password. Computing fifty would spread the starts over seconds.
    let url = format!("{}?host={}", database.url(), server.socket_dir().display());
    join_all((0..50).map(async |_| transport(&url).connect().await.unwrap())).await;
    assert_eq!(database.sql(VERSION), "3|3");
}

#[tokio::test]
async fn a_newer_schema_works_until_it_says_otherwise() {
    let database = Database::new();
    database.client().await;
    database.sql("CREATE OR REPLACE VIEW celeriac.version AS SELECT 4 AS number, 3 AS oldest_client");
    database.client().await;
    database.sql("CREATE OR REPLACE VIEW celeriac.version AS SELECT 5 AS number, 4 AS oldest_client");
    let error = refusal(&database.url()).await;
    assert!(!error.is_recoverable() && error.to_string().contains("version 5, which is too new"), "{error}");
}

#[tokio::test]
async fn a_start_migrates_messages_in_each_state_under_load_and_beside_an_open_transaction() {
    let database = Database::new();
    load_version_1(&database);
    for statement in [
        &old_send("held", "NULL"),
        "CALL celeriac.register(1, 600, 600, false, NULL, NULL)",
        "CALL celeriac.poll(1, '{}', '{}', '{}', '{q}', '{1}')",
        &old_send("ready", "NULL"),
        &old_send("waiting", "4102444800"),
    ] {
        database.sql(statement);
    }
    let open = database.session(&format!("BEGIN; {}", old_send("open", "NULL"))).await;
    let (old, has_migrated) = (database.session("").await, AtomicBool::new(false));
    let load = async {
        let mut sent = 0;
        // A call that has begun before the step may fail once, and its client repeats it.
        while sent < 20 || !has_migrated.load(Ordering::Relaxed) {
            let publish =
                "CALL celeriac.publish(ARRAY[''], '{load}', '{e}', '{b}', '{0}', '{id}', '{NULL}', '{NULL}')";
            sent += usize::from(old.client.batch_execute(publish).await.is_ok());
            let _ =
                old.client.batch_execute("CALL celeriac.poll(1, '{}', '{}', '{}', '{load}', '{1}')").await;
        }
        sent
    };
    let start = async {
        let worker = database.worker().await;
        has_migrated.store(true, Ordering::Relaxed);
        worker
    };
    let (sent, worker) = soon(async { tokio::join!(load, start) }).await;
    assert_eq!(database.sql(VERSION), "3|1");
    assert_eq!(database.sql("SELECT count(*) FROM celeriac.message WHERE queue = 'load'"), sent.to_string());

    open.client.batch_execute("COMMIT").await.unwrap();
    database.sql(&old_send("of the old release", "NULL"));
    declare(&*worker, celeriac_broker::Queue::new("q")).await;
    send(&*worker, &["new"]).await;
    let mut consumer = Consumer::new(&*worker, "q", 9).await;
    assert_eq!(consumer.bodies(4).await, ["ready", "open", "of the old release", "new"]);
    consumer.session.settle(&[Settlement::AckThrough(4)]).await.unwrap();
    database.sql("CALL celeriac.release(1)");
    worker
        .rows()
        .unwrap()
        .revoke(&["waiting".to_owned()], &[], std::time::Duration::from_secs(60))
        .await
        .unwrap();
    let mut rest = consumer.bodies(2).await;
    rest.sort();
    assert_eq!(rest, ["held", "waiting"]);

    declare(
        &*worker,
        celeriac_broker::Queue { durable: false, auto_delete: true, ..celeriac_broker::Queue::new("reply") },
    )
    .await;
    database.sql("SELECT celeriac.send('', 'reply', 'envelope', 'pong', 0, NULL, NULL, NULL)");
    assert_eq!(database.sql("SELECT count(*) FROM celeriac.transient_message"), "1");
}

#[tokio::test]
async fn a_migration_that_meets_a_dump_lets_the_old_workers_go_on() {
    let database = Database::new();
    load_version_1(&database);
    let dump = database.session("BEGIN; LOCK celeriac.owner IN ACCESS SHARE MODE").await;
    let old = database.session("SET lock_timeout = '30 s'").await;
    let url = database.url();
    let (error, registered) = tokio::join!(
        refusal(&url),
        old.client.batch_execute("CALL celeriac.register(1, 9, 9, false, NULL, NULL)")
    );
    assert!(registered.is_ok() && error.is_recoverable() && error.to_string().contains("a dump"), "{error}");
    drop(dump);
    database.client().await;
    assert_eq!(database.sql(VERSION), "3|1");
}

#[tokio::test]
async fn a_role_that_may_not_migrate_is_told_the_command_and_others_keep_their_permissions() {
    let database = Database::new();
    load_version_1(&database);
    let [own, other] = ["own", "other"].map(|name| format!("{}_{name}", database.name));
    let url = |role: &str| {
        format!("postgresql://{role}:secret@127.0.0.1:{}/{}", database.server.port(), database.name)
    };
    database.sql(&format!(
        "CREATE ROLE {own} LOGIN PASSWORD 'secret'; CREATE ROLE {other} LOGIN PASSWORD 'secret';
         GRANT USAGE ON SCHEMA celeriac TO {other}; GRANT ALL ON ALL TABLES IN SCHEMA celeriac TO {other};
         ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON ROUTINES FROM PUBLIC"
    ));
    let error = refusal(&url(&own)).await.to_string();
    assert!(error.contains("old version 1") && error.contains("postgres migrate --sql"), "{error}");
    database.session(&admin::script(&transport(&url(&own)), None).unwrap()).await;
    for role in [&own, &other] {
        let connection = worker(&transport(&url(role))).await;
        declare(&*connection, celeriac_broker::Queue::new("q")).await;
        send(&*connection, &[role]).await;
        assert_eq!(Consumer::new(&*connection, "q", 1).await.bodies(1).await.len(), 1);
    }
}

#[tokio::test]
async fn a_start_adds_no_table_to_a_publication_or_to_a_schema_of_the_app() {
    let database = Database::new();
    database.sql("CREATE TABLE orders (id integer)");
    let error = refusal(&format!("{}?schema=public", database.url())).await;
    assert!(error.to_string().contains("has other tables"), "{error}");
    database.sql("SET client_min_messages = error; CREATE PUBLICATION everything FOR ALL TABLES");
    let error = refusal(&database.url()).await;
    assert!(!error.is_recoverable() && error.to_string().contains("publication everything"), "{error}");
    assert_eq!(database.sql("SELECT count(*) FROM pg_publication_tables"), "1");
    migrate(&database.url()).await;
    database.client().await;
}
