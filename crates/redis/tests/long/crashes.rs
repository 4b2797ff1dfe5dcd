//! Crashes leave nothing in Redis, however many there are.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{
    Address, Binding, Connection, Exchange, ExchangeKind, Inbox, Prefetch, Queue, Session, Settlement,
    Topology,
};
use celeriac_testkit::{Process, Redis, eventually};

use crate::support::*;

const REPLIES: &str = "reply.celery.pidbox";
const NAME: &str = "crashes";
/// How many more bytes Redis may use in the end: a fiftieth of what an empty server uses.
const SLACK: f64 = 32_768.0;

/// Connects like a worker or a client: with a mailbox, a queue for replies, one for events, one that it never
/// consumes, and leases. Without `consuming` it only declares the queues.
async fn start_resident(url: &str, number: impl std::fmt::Display, consuming: bool) -> Resident {
    let connection = connect(&named(url, NAME)).await;
    let own = |kind: &str, exclusive| Queue {
        auto_delete: true,
        exclusive,
        expires: Some(Duration::from_secs(60)),
        ..Queue::new(format!("{number}.{kind}"))
    };
    let queues = vec![own("pidbox", false), own("reply", true), own("events", false), own("idle", false)];
    let names: Vec<_> = queues.iter().map(|queue| queue.name.clone()).collect();
    let bindings = vec![
        Binding::new(&names[0], "celery.pidbox", ""),
        Binding::new(&names[1], REPLIES, &names[1]),
        Binding::new(&names[2], "celeryev", "worker.#"),
        Binding::new(&names[3], REPLIES, &names[3]),
    ];
    connection.declare(&Topology { exchanges: exchanges(), queues, bindings }).await.unwrap();
    // Nobody reads these replies before the crash.
    for name in [&names[1], &names[3]] {
        connection.publish(&Address::exchange(REPLIES, name), message("reply", None)).await.unwrap();
    }
    let mut sessions = Vec::new();
    if consuming {
        sessions.push(consume(&connection, Prefetch::Session(1), &[&names[0], &names[1], &names[2]]).await);
        let (session, mut inbox) = consume(&connection, Prefetch::Session(2), &["q"]).await;
        send(&connection, "q", &number).await;
        send(&connection, "q", &number).await;
        next(&mut inbox).await;
        sessions.push((session, inbox));
    }
    Resident { connection, _sessions: sessions }
}

struct Resident {
    connection: Arc<dyn Connection>,
    _sessions: Vec<(Arc<dyn Session>, Inbox)>,
}

fn exchanges() -> Vec<Exchange> {
    vec![
        Exchange::new("celery.pidbox", ExchangeKind::Fanout),
        Exchange::new(REPLIES, ExchangeKind::Direct),
        Exchange::new("celeryev", ExchangeKind::Fanout),
    ]
}

/// All keys except locks, which expire.
fn keys(server: &Redis) -> BTreeSet<String> {
    let keys = ask(server, "0", &["KEYS", "*"]);
    let locks = ["celeriac.swept", "celeriac.aired", "celeriac.burial", "unacked_mutex"];
    keys.lines().filter(|key| !locks.contains(key)).map(str::to_owned).collect()
}

/// The bytes that Redis uses, including those for connected clients.
fn memory(server: &Redis) -> f64 {
    // On a busy machine, this log fills with copies of commands.
    server.cli(&["SLOWLOG", "RESET"]);
    let info = server.cli(&["INFO", "memory"]);
    info.lines().find_map(|line| line.strip_prefix("used_memory:")).unwrap().trim().parse().unwrap()
}

/// The bytes that Redis uses while nobody is connected, and how many keys it tracks for clients. Loaded scripts and
/// command statistics are removed first: they do not grow with the number of crashes.
fn at_rest(server: &Redis) -> (f64, u64) {
    eventually(DEADLINE, "nobody is connected", || {
        (server.cli(&["CLIENT", "LIST"]).lines().count() == 1).then_some(())
    });
    server.cli(&["SCRIPT", "FLUSH", "SYNC"]);
    server.cli(&["CONFIG", "RESETSTAT"]);
    (memory(server), statistic(server, "tracking_total_keys:"))
}

fn statistic(server: &Redis, name: &str) -> u64 {
    let stats = server.cli(&["INFO", "stats"]);
    stats.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crashes_leave_nothing() {
    crash(3).await;
}

/// As many crashes as one a minute for a day.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes minutes: run it with `--run-ignored=only`"]
async fn a_day_of_crashes_leaves_nothing() {
    crash(36).await;
}

/// Crashes 41 connections in each round, one of them with its process. One connection stays and reaps them.
async fn crash(rounds: usize) {
    const EACH: usize = 40;
    if let Some(url) = in_role() {
        let _resident = start_resident(&url, std::process::id(), true).await;
        // At once: while it lives, this process rightly reaps the owners of a test process that stalls.
        std::process::exit(0);
    }
    let server = Redis::start();
    let url = server.url(0);
    let first = connect(&url).await;
    declare(&first, "q").await;
    first.declare(&Topology { exchanges: exchanges(), ..Topology::default() }).await.unwrap();
    // Redis tracks who has read the lists of a queue until they change.
    drop(consume(&first, Prefetch::Session(1), &["q"]).await);
    first.close().await;
    drop(first);
    let (keys_at_first, at_first) = (keys(&server), at_rest(&server));
    // This connection stays, and reaps the others.
    let keeper = connect(&url).await;
    let (session, mut inbox) = consume(&keeper, Prefetch::Session(0), &[]).await;
    let mine = owners(&server, "0");
    let before = keys(&server);
    let mut first = None;
    for round in 0..rounds {
        // As if an hour had passed since the last sweep for empty lists.
        ask(&server, "0", &["DEL", "celeriac.aired"]);
        let process = Process::start(&role("long::crashes::crashes_leave_nothing", &url));
        assert!(process.wait(DEADLINE).success(), "{}", process.log());
        let mut residents = Vec::new();
        for number in 0..EACH {
            residents.push(start_resident(&url, format!("{round}.{number}"), number % 5 != 0).await);
        }
        cut_off(&server, NAME);
        for resident in &residents {
            resident.connection.closed().await;
        }
        for owner in owners(&server, "0").iter().filter(|owner| !mine.contains(owner)) {
            age(&server, "0", owner);
        }
        until(&server, "0", &["ZCARD", "celeriac.owners"], "1").await;
        // All tasks still exist, including those that were held.
        session.subscribe(&celeriac_broker::Subscription::new("q")).await.unwrap();
        for _ in 0..2 * (EACH - EACH / 5 + 1) {
            let delivery = next(&mut inbox).await;
            session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
        }
        session.unsubscribe("q").await.unwrap();
        assert_eq!(keys(&server), before, "round {round}");
        let used = memory(&server);
        let first = *first.get_or_insert(used);
        assert!(used < first * 1.05, "round {round}: {used} bytes, {first} after the first");
    }
    // The hourly sweep concerns queues that somebody consumes.
    session.subscribe(&celeriac_broker::Subscription::new("q")).await.unwrap();
    ask(&server, "0", &["DEL", "celeriac.aired", "celeriac.swept"]);
    until(&server, "0", &["EXISTS", "celeriac.aired"], "1").await;
    eventually(DEADLINE, "Redis tracks none of the clients that are gone", || {
        (statistic(&server, "tracking_total_items:") < EACH as u64).then_some(())
    });
    assert_eq!(ask(&server, "0", &["SCARD", "_kombu.binding.q"]), "1");
    keeper.close().await;
    drop((keeper, session));
    let at_last = at_rest(&server);
    assert_eq!(keys(&server), keys_at_first);
    // Some keys stay tracked whoever connects: since 7.2 Redis counts all that a script has read.
    assert!(at_last.1 < at_first.1 + EACH as u64, "{at_last:?} {at_first:?}");
    // The rest is memory that Redis has allocated for itself.
    assert!(at_last.0 < at_first.0 + SLACK, "{at_last:?} {at_first:?}");
}
