//! A Redis that fails, and invalid messages.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::{Error, Event, Prefetch, Settlement, Transport};
use celeriac_testkit::Redis;

use crate::support::*;

/// Collects messages until it is aborted.
async fn receive(url: String, seen: Arc<Mutex<HashSet<String>>>) {
    loop {
        let connection = again(&url).await;
        let Ok((session, mut inbox)) = connection.open_session(Prefetch::Session(50)).await else { continue };
        if session.subscribe(&celeriac_broker::Subscription::new("q")).await.is_err() {
            continue;
        }
        loop {
            match inbox.recv().await {
                Some(Event::Delivery(delivery)) => {
                    seen.lock().unwrap().insert(body(&delivery));
                    if session.settle(&[Settlement::Ack(delivery.tag)]).await.is_err() {
                        break;
                    }
                }
                Some(Event::Lost(error)) => {
                    assert!(error.is_recoverable(), "{error}");
                    break;
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

async fn again(url: &str) -> Arc<dyn celeriac_broker::Connection> {
    let transport = transport(url);
    loop {
        match transport.connect().await {
            Ok(connection) => return connection,
            Err(error) => assert!(error.is_recoverable(), "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Everybody who waits learns at once that Redis is gone.
#[tokio::test]
async fn a_loss_is_reported() {
    let server = Redis::start();
    let connection = connect(&server.url(0)).await;
    declare(&connection, "q").await;
    let (session, mut inbox) = consume(&connection, Prefetch::Session(9), &["q"]).await;
    server.kill();
    assert!(matches!(inbox.recv().await, Some(Event::Lost(Error::Lost(_)))));
    assert!(matches!(connection.closed().await, Error::Lost(_)));
    assert!(matches!(session.settle(&[]).await, Err(Error::Lost(_))));
    assert!(matches!(try_send(&connection, "q", 1).await, Err(Error::Lost(_))));
}

/// A message without an envelope is delivered as it is; a key that is not a list is logged, and other queues go on.
#[tokio::test]
async fn invalid_data_stops_nothing() {
    let server = celeriac_testkit::redis();
    let url = server.fresh_url();
    let database = database(&url);
    let connection = connect(&url).await;
    for queue in ["q", "odd", "good"] {
        declare(&connection, queue).await;
    }
    ask(server, database, &["SET", "odd", "no list"]);
    let huge = "[".repeat(100_000);
    for rubbish in ["", "rubbish", "{}", r#"{"properties": {}, "body": 7}"#, huge.as_str()] {
        ask(server, database, &["LPUSH", "q", rubbish]);
    }
    let (session, mut inbox) = consume(&connection, Prefetch::Session(9), &["q", "odd", "good"]).await;
    send(&connection, "good", "good").await;
    let mut seen = Vec::new();
    for _ in 0..6 {
        let delivery = next(&mut inbox).await;
        seen.push(body(&delivery).len());
        let settlement = match delivery.tag % 2 {
            0 => Settlement::Reject(delivery.tag),
            _ => Settlement::Ack(delivery.tag),
        };
        session.settle(&[settlement]).await.unwrap();
    }
    seen.sort_unstable();
    assert_eq!(seen, [0, 2, 4, 7, 29, 100_000]);
    assert_eq!(ask(server, database, &["EXISTS", "unacked", "unacked_index", "q"]), "0");
    ask(server, database, &["DEL", "odd"]);
    send(&connection, "odd", "a list now").await;
    assert_eq!(body(&next(&mut inbox).await), "a list now");
}

mod long {
    use super::*;

    /// Redis is killed and restarted with its data, several times, while messages are sent and consumed: every accepted
    /// one is delivered.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_redis_that_is_killed_loses_nothing() {
        let server = Arc::new(Redis::start());
        // Redis answers after the data is on the disk.
        server.cli(&["CONFIG", "SET", "appendfsync", "always"]);
        let url = server.url(0);
        declare(&connect(&url).await, "q").await;
        let killing = tokio::task::spawn_blocking({
            let server = server.clone();
            move || {
                for _ in 0..3 {
                    std::thread::sleep(Duration::from_millis(300));
                    server.kill();
                    server.restart();
                    server.cli(&["CONFIG", "SET", "appendfsync", "always"]);
                }
            }
        });
        let seen = Arc::new(Mutex::new(HashSet::new()));
        let receiving = tokio::spawn(receive(url.clone(), seen.clone()));
        let mut connection = connect(&url).await;
        let mut count = 0;
        // Some more are sent after the last restart.
        while !killing.is_finished() || count % 100 > 0 {
            while let Err(error) = try_send(&connection, "q", count).await {
                assert!(error.is_recoverable(), "{error}");
                connection = again(&url).await;
            }
            count += 1;
        }
        killing.await.unwrap();
        let all = async {
            while seen.lock().unwrap().len() < count {
                assert!(!receiving.is_finished());
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(DEADLINE, all).await.expect("all comes");
    }

    /// This check tells waiting connections that the server is back.
    #[tokio::test]
    async fn a_server_is_reachable_while_it_runs() {
        let server = Redis::start();
        let transport = transport(&server.url(0));
        assert!(transport.is_reachable().await);
        server.stop();
        assert!(!transport.is_reachable().await);
        server.restart();
        assert!(transport.is_reachable().await);
    }
}
