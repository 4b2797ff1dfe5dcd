//! Ledgers under policies and alarms. `tests/operations` applies each policy to whole programs.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::ledger::{Change, Purpose, Rows};
use celeriac_broker::{Connection, Error};
use celeriac_testkit::{RabbitMq, Vhost, eventually, rabbitmq};
use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::{blocking, log, transport};

const DEADLINE: Duration = Duration::from_secs(90);

async fn with_policy(definition: &Value) -> Vhost {
    let policy = json!({"pattern": ".*", "apply-to": "queues", "definition": definition});
    blocking(move || {
        let vhost = rabbitmq().vhost();
        rabbitmq().put(&format!("policies/{}/all", vhost.name()), &policy);
        vhost
    })
    .await
}

async fn connect(vhost: &Vhost) -> Arc<dyn Connection> {
    transport(&vhost.url()).connect_for_ledgers().await.unwrap()
}

/// A holder writes rows of a size, stays for a time and ends without a release. Returns what the next one finds.
async fn takeover(policy: &Value, name: &str, size: usize, time: Duration) -> Rows {
    let vhost = with_policy(policy).await;
    let (first, second, behind) = (connect(&vhost).await, connect(&vhost).await, Notify::new());
    let (ledger, _) = first.hold_or_wait(name, Purpose::Election, &|| panic!("it is alone")).await.unwrap();
    for key in ["a", "b", "c"] {
        assert_eq!(ledger.commit(vec![Change::new(key, Some("x".repeat(size)))]).await, [Ok(())]);
    }
    let ending = async {
        behind.notified().await;
        sleep(time).await;
        first.close().await;
    };
    let waiting = || behind.notify_one();
    let both = async { tokio::join!(second.hold_or_wait(name, Purpose::Election, &waiting), ending) };
    let (held, ()) = timeout(DEADLINE, both).await.unwrap_or_else(|_| panic!("no takeover under {policy}"));
    blocking(move || drop(vhost)).await;
    held.unwrap().1
}

#[tokio::test]
async fn reading_changes_nothing_under_limits() {
    log::record();
    let policies = [
        json!({"delivery-limit": 1}),
        json!({"max-length": 1}),
        json!({"max-length": 1, "overflow": "reject-publish"}),
        json!({"max-length-bytes": 10, "overflow": "reject-publish"}),
    ];
    let read_often = async |policy: &Value, size: usize| {
        let vhost = with_policy(policy).await;
        let (connection, mut expected) = (connect(&vhost).await, Rows::new());
        for round in 0..6 {
            let (ledger, rows) = connection.hold("limited", Purpose::Storage).await.unwrap();
            assert!(rows == expected, "{policy}, rows of {size} bytes, round {round}: {:?}", rows.keys());
            for key in ["a", "b", "c"].into_iter().filter(|_| round == 0) {
                expected.insert(key.to_owned(), "x".repeat(size));
                assert_eq!(ledger.commit(vec![Change::new(key, Some("x".repeat(size)))]).await, [Ok(())]);
            }
            ledger.release().await;
        }
        blocking(move || drop(vhost)).await;
    };
    let all = policies.iter().flat_map(|policy| [read_often(policy, 1), read_often(policy, 20_000)]);
    timeout(DEADLINE, join_all(all)).await.unwrap();
    assert!(!log::has("dropped what celeriac.ledger.limited"));
}

mod long {
    use super::*;

    #[tokio::test]
    async fn rows_outlive_a_message_ttl_while_they_are_held() {
        let rows = takeover(&json!({"message-ttl": 12_000}), "old", 1, Duration::from_secs(13)).await;
        assert_eq!(rows.len(), 3);
    }

    #[tokio::test]
    async fn a_dropped_log_is_logged_and_stops_no_takeover() {
        log::record();
        let rows = takeover(&json!({"message-ttl": 50}), "dropped", 1, Duration::from_millis(100)).await;
        if rows.is_empty() {
            assert!(log::has("WARN RabbitMQ has dropped what celeriac.ledger.dropped held"));
        }
    }

    #[tokio::test]
    async fn an_alarm_is_named_and_leaves_no_blocked_connection() {
        let server =
            blocking(|| RabbitMq::start_configured("vm_memory_high_watermark.absolute = 1MB\n")).await;
        let transport = transport(&server.url());
        for _ in 0..2 {
            let connection = transport.connect_for_ledgers().await.unwrap();
            let holding = connection.hold_or_wait("seat", Purpose::Election, &|| panic!("it is alone"));
            let error: Error = timeout(DEADLINE, holding).await.unwrap().err().unwrap();
            assert!(error.is_recoverable() && error.to_string().contains("memory or disk alarm"), "{error}");
            connection.close().await;
        }
        let server = blocking(move || {
            // The server notices that a blocked connection is closed when it sends a heartbeat.
            let has_none = || !server.ctl(&["list_connections", "state"]).contains("blocked");
            eventually(DEADLINE, "no attempt leaves a connection", || has_none().then_some(()));
            server.ctl(&["set_vm_memory_high_watermark", "0.6"]);
            server
        })
        .await;
        let connection = transport.connect_for_ledgers().await.unwrap();
        timeout(DEADLINE, connection.hold("seat", Purpose::Election)).await.unwrap().unwrap();
        blocking(move || drop(server)).await;
    }
}
