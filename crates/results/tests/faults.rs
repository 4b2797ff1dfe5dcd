//! Servers that become unavailable, and configuration errors.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{BrokerUrl, MemoryTransport, Transport};
use celeriac_protocol::{State, TaskHeaders, TaskMeta};
use celeriac_results::conformance::{DEADLINE, Stores, id};
use celeriac_results::{ChordPart, Error, ReplyTo, Report, ResultStore, Retry, Settings};
use celeriac_testkit::{Proxy, Redis, eventually, free_port};
use futures_util::future::join_all;

use crate::{redis, rpc};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_and_workers_survive_a_restart_of_redis() {
    let server = Arc::new(Redis::start());
    let open = || redis::open(&server.url(0), Settings::default());
    let stores = Arc::new(Stores { caller: open(), worker: open() });
    let metas: Vec<_> = (0..200).map(|number| TaskMeta::success(id(), number)).collect();

    let waits: Vec<_> = metas
        .iter()
        .map(|meta| {
            let (stores, id) = (Arc::clone(&stores), meta.id.clone());
            tokio::spawn(async move { stores.wait(&id).await })
        })
        .collect();
    stores.store(&metas[0]).await.unwrap();
    stores.wait(&metas[0].id).await;

    server.kill();
    let work: Vec<_> = metas[1..]
        .iter()
        .map(|meta| {
            let (stores, meta) = (Arc::clone(&stores), meta.clone());
            tokio::spawn(async move { stores.store(&meta).await })
        })
        .collect();
    tokio::task::yield_now().await;
    server.restart();
    for stored in work {
        stored.await.unwrap().unwrap();
    }
    for (seen, meta) in waits.into_iter().zip(&metas) {
        assert_eq!(seen.await.unwrap(), *meta);
    }
    stores.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_login_that_has_worked_is_tried_again() {
    let server = Redis::start();
    let add_user = || server.cli(&["ACL", "SETUSER", "shop", "on", ">word", "~*", "&*", "+@all"]);
    add_user();
    let store = redis::open(&server.url(0).replace("//", "//shop:word@"), Settings::default());
    store.fetch("any").await.unwrap();
    server.cli(&["ACL", "DELUSER", "shop"]);
    let fetching = tokio::spawn(async move { store.fetch("any").await });
    eventually(DEADLINE, "a refusal", || server.cli(&["ACL", "LOG"]).contains("auth").then_some(()));
    add_user();
    fetching.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_unavailable_redis_is_an_error() {
    // There is no server at this port. The paused clock advances while all tasks wait.
    let url = format!("redis://:secret@127.0.0.1:{}/0", celeriac_testkit::free_port());
    let store = redis::open(&url, Settings::default());
    for outcome in [
        store.store(&TaskMeta::success("x", 1), None).await.map(|()| TaskMeta::pending("x")),
        store.fetch("x").await,
        store.wait("x").await,
    ] {
        let error = outcome.unwrap_err();
        assert!(error.is_recoverable() && matches!(error, Error::Unavailable { .. }), "{error}");
        assert!(!error.to_string().contains("secret"), "{error}");
    }
    store.close().await;
}

/// With `Retry::always`, callers wait until Redis is available or the store is closed.
#[tokio::test(start_paused = true)]
async fn reads_are_retried_if_the_settings_say_so() {
    // There is no server at this port yet. The paused clock advances while all tasks wait.
    let port = free_port();
    let open = |always| {
        let retry = Retry { always, ..Retry::default() };
        redis::open(&format!("redis://127.0.0.1:{port}/0"), Settings { retry, ..Settings::default() })
    };
    let failing = open(false);
    for outcome in [failing.fetch("x").await, failing.wait("x").await] {
        assert!(matches!(outcome, Err(Error::Unavailable { .. })), "{outcome:?}");
    }
    let (retrying, closed) = (open(true), open(true));
    let mut reads = std::pin::pin!(join_all([retrying.fetch("x"), retrying.fetch("y")]));
    let mut in_vain = std::pin::pin!(join_all([closed.fetch("x"), closed.wait("x")]));
    tokio::select! {
        outcomes = &mut reads => panic!("{outcomes:?}"),
        outcomes = &mut in_vain => panic!("{outcomes:?}"),
        () = tokio::time::sleep(Duration::from_secs(3600)) => {}
    }
    closed.close().await;
    for outcome in in_vain.await {
        assert!(matches!(outcome, Err(Error::Unavailable { .. })), "{outcome:?}");
    }
    let server = Redis::start();
    tokio::time::resume();
    Proxy::start_on(port, server.port());
    for (outcome, id) in reads.await.into_iter().zip(["x", "y"]) {
        assert_eq!(outcome.unwrap(), TaskMeta::pending(id));
    }
    retrying.close().await;
}

/// A state that has waited in one worker may be written after another worker has stored the final state.
#[tokio::test]
async fn a_delayed_state_replaces_no_final_one() {
    let server = Redis::start();
    let store = redis::open(&server.url(0), Settings::default());
    store.store(&TaskMeta::revoked("a", "expired"), None).await.unwrap();
    let (headers, reply_to) = (TaskHeaders::new("task", "a"), ReplyTo::default());
    for (is_delayed, expected) in [(true, State::Revoked), (false, State::Started)] {
        let mut report = Report::new(&headers, &reply_to);
        report.is_delayed = is_delayed;
        store.report(&TaskMeta::started("a", 1, "a@b"), report).await.unwrap();
        assert_eq!(store.fetch("a").await.unwrap().state, expected);
    }
}

#[tokio::test]
async fn the_reply_queue_is_declared_again_after_a_lost_connection() {
    let memory = MemoryTransport::new();
    let transport: Arc<dyn Transport> = Arc::new(memory.clone());
    let stores = rpc::stores(&transport, Settings::default());
    for round in 0..3 {
        let meta = TaskMeta::success(id(), round);
        stores.caller.expect(&meta.id).await.unwrap();
        stores.store(&meta).await.unwrap();
        assert_eq!(stores.wait(&meta.id).await, meta);
        memory.sever();
        // A call that is sent before the queue exists again would get no reply.
        let connection = transport.connect().await.unwrap();
        let queue = stores.caller.reply_to().unwrap();
        let again = async {
            while connection.queue_len(&queue).await.is_err() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(30), again).await.expect("the queue came back");
    }
    stores.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replies_arrive_after_rabbitmq_has_closed_all_connections() {
    let vhost = celeriac_testkit::rabbitmq().vhost();
    let stores = rpc::stores(&rpc::amqp(&vhost.url()), Settings::default());
    let meta = TaskMeta::success(id(), 1);
    stores.caller.expect(&meta.id).await.unwrap();
    stores.store(&meta).await.unwrap();
    assert_eq!(stores.wait(&meta.id).await, meta);
    celeriac_testkit::eventually(Duration::from_secs(60), "both connections are cut", || {
        (vhost.close_all_connections() > 0).then_some(())
    });
    // A reply to a queue that does not exist yet is lost, as in Celery. So the worker of this test repeats
    // it.
    let meta = TaskMeta::success(id(), 2);
    stores.caller.expect(&meta.id).await.unwrap();
    let answer = async {
        loop {
            stores.store(&meta).await.unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        seen = stores.wait(&meta.id) => assert_eq!(seen, meta),
        () = answer => {}
    }
    stores.close().await;
}

#[test]
fn unsupported_urls_are_errors() {
    for url in ["mongodb://u:secret@h/", "rpc://", "redis://u:secret@h/x", "redis://u:secret@h:0"] {
        let error = celeriac_results::open(url, Settings::default(), None).err().expect("an error");
        assert!(matches!(error, Error::Url { .. }), "{error}");
        assert!(!error.to_string().contains("secret"), "{error}");
    }
    assert!(BrokerUrl::parse("redis://").is_ok());
}

#[tokio::test]
async fn without_a_store_only_reading_is_an_error() {
    for url in ["", "disabled://"] {
        let store = celeriac_results::open(url, Settings::default(), None).unwrap();
        store.store(&TaskMeta::success("x", 1), None).await.unwrap();
        store.expect("x").await.unwrap();
        let error = store.wait("x").await.unwrap_err();
        assert_eq!(
            error.to_string(),
            "No result backend is configured. Please see the documentation for more information."
        );
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn a_part_does_not_wait_out_the_long_claim_of_a_dead_python_run() {
        let server = Redis::start();
        let store = redis::open(&server.url(0), Settings::default());
        store.set_chord_size("g", 1).await.unwrap();
        server.cli(&["SET", "celery-taskset-meta-g.c", "dead", "EX", "7200"]);
        let (state, result) = (&State::Success, &1.into());
        let part = ChordPart { group: "g", index: Some(0), id: "a", state, result, again: true };
        let claimed = tokio::time::timeout(Duration::from_secs(120), store.claim_chord(&part, "alive")).await;
        assert!(claimed.unwrap().unwrap().is_some());
    }

    /// Redis may be full, a replica, still loading its data, or have too many clients.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn temporary_errors_are_retried() {
        let server = Arc::new(Redis::start_slow_to_load());
        let store = redis::open(&server.url(0), Settings::default());
        let before = TaskMeta::success(id(), "before");
        store.store(&before, None).await.unwrap();
        let gone = free_port().to_string();
        for (begin, end) in [
            (&["CONFIG", "SET", "maxmemory", "1"][..], &["CONFIG", "SET", "maxmemory", "0"][..]),
            (&["REPLICAOF", "127.0.0.1", &gone], &["REPLICAOF", "NO", "ONE"]),
        ] {
            server.cli(begin);
            let refusals = || -> u64 {
                let errors = server.cli(&["INFO", "errorstats"]);
                let counts = errors.lines().filter(|line| !line.contains("NOSCRIPT"));
                counts.filter_map(|line| line.trim().rsplit('=').next()?.parse::<u64>().ok()).sum()
            };
            let before = refusals();
            let meta = TaskMeta::success(id(), 1);
            let storing = tokio::spawn({
                let (store, meta) = (store.clone(), meta.clone());
                async move { store.store(&meta, None).await }
            });
            eventually(DEADLINE, "it is refused", || (refusals() > before).then_some(()));
            server.cli(end);
            storing.await.unwrap().unwrap();
            assert_eq!(store.fetch(&meta.id).await.unwrap(), meta, "{begin:?}");
        }
        server.kill();
        let restarting = tokio::task::spawn_blocking({
            let server = server.clone();
            move || server.restart()
        });
        eventually(DEADLINE, "it loads", || server.answers("PING").contains("LOADING").then_some(()));
        assert_eq!(store.fetch(&before.id).await.unwrap(), before);
        restarting.await.unwrap();

        // Redis accepts the connection of this test and refuses another store, until this one is closed.
        server.cli(&["CONFIG", "SET", "maxclients", "1"]);
        let late = redis::open(&server.url(0), Settings::default());
        let fetching = tokio::spawn({
            let (late, id) = (late.clone(), before.id.clone());
            async move { late.fetch(&id).await }
        });
        let rejected = || {
            let stats = server.answers("INFO stats");
            stats.contains("max number of clients").then_some(())
        };
        eventually(DEADLINE, "nobody else is let in", rejected);
        store.close().await;
        assert_eq!(fetching.await.unwrap().unwrap(), before);
        late.close().await;
    }
}
