use std::time::Duration;

use celeriac_broker::{Address, Transport};
use celeriac_testkit::{PgBouncer, Proxy, postgres};

use crate::support::*;

#[tokio::test]
async fn a_connection_that_a_proxy_keeps_in_vain_ends() {
    let database = Database::new();
    let proxy = Proxy::start(database.server.port());
    let worker = worker(&database.behind(&proxy)).await;
    proxy.connections().iter().for_each(|connection| connection.hold(true));
    let reason = soon(worker.closed()).await.to_string();
    assert!(reason.contains("answers others"), "{reason}");
}

#[tokio::test]
async fn a_worker_that_sends_nothing_outlasts_a_limit_for_idle_connections() {
    let database = Database::new();
    database.sql(&format!("ALTER DATABASE {} SET idle_session_timeout = '30 s'", database.name));
    database.client().await;
    let worker = database.worker().await;
    let mut consumer = Consumer::new(&*worker, "q", 1).await;
    let later = transport(&database.url()).connect().await.unwrap();
    soon(later.closed()).await;
    send(&*database.client().await, &["one"]).await;
    assert_eq!(consumer.bodies(1).await, ["one"]);
}

#[tokio::test]
async fn a_send_that_waits_for_a_lock_is_not_given_up() {
    let database = Database::new();
    wait_for_a_lock(&database, &database.url()).await;
}

#[tokio::test]
async fn nor_is_it_behind_a_pooler() {
    let (database, pooler) = (Database::new(), PgBouncer::start(postgres()));
    wait_for_a_lock(&database, &pooler.url(&database.name)).await;
}

async fn wait_for_a_lock(database: &Database<'static>, url: &str) {
    database.client().await;
    let client = transport(url).connect().await.unwrap();
    let (server, name) = (database.server, database.name.clone());
    let locker = std::thread::spawn(move || {
        server.sql(&name, "BEGIN; LOCK celeriac.message; SELECT pg_sleep(20); COMMIT")
    });
    database.until("SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'", "1").await;
    let address = Address::queue("q");
    let stalled = async {
        while client.silence() < Duration::from_secs(15) && !locker.is_finished() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        client.is_stalled()
    };
    let (sent, was_stalled) = tokio::join!(client.publish(&address, task("one", &[])), stalled);
    assert!(sent.is_ok() && was_stalled, "{sent:?}");
    assert_eq!(client.queue_len("q").await, Ok(1));
}
