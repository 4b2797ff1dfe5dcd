//! Users who are restricted to Celery's keys, and what errors say of missing permissions.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{
    Address, Binding, Connection, Error, Event, Exchange, ExchangeKind, Prefetch, Queue, Settlement,
    Subscription, Topology,
};
use celeriac_redis::doctor::{Doctor, Life};
use celeriac_testkit::Redis;

use crate::support::*;

/// The permissions for binding tables that lead to each namespace, and the namespace.
const USERS: [(&str, &str); 3] = [
    ("~*", "celeriac."),
    ("~_kombu*", "_kombu.binding_celeriac."),
    ("~_kombu.binding.*", "_kombu.binding._celeriac."),
];

/// Creates a user for the queues `celery*` who may use no dangerous command, and returns its URL at `entry`.
fn user(entry: &Redis, name: &str, rules: &[&str]) -> String {
    let usual = ["reset", "on", ">word", "~celery*", "~unacked*", "&*", "+@all", "-@dangerous", "-client"];
    entry.cli(&[&["ACL", "SETUSER", name], &usual[..], rules].concat());
    entry.url(0).replace("redis://", &format!("redis://{name}:word@"))
}

/// A queue of a fan-out exchange that is named as those of gossip, and a queue for replies.
fn transient_queues() -> Topology {
    let own = |name| Queue { auto_delete: true, expires: Some(Duration::from_secs(60)), ..Queue::new(name) };
    Topology {
        exchanges: vec![
            Exchange::new("news", ExchangeKind::Fanout),
            Exchange::new("replies", ExchangeKind::Direct),
        ],
        queues: vec![Queue { exclusive: true, ..own("celeriac.ear") }, own("celery.replies")],
        bindings: vec![
            Binding::new("celeriac.ear", "news", ""),
            Binding::new("celery.replies", "replies", "me"),
        ],
    }
}

/// The way of a worker that dies, behind the strict proxy: another one reaps it, and the doctor finds nothing left.
#[tokio::test]
async fn a_restricted_user_works_and_reaps() {
    for (tables, namespace) in USERS {
        let server = Redis::start();
        let url = user(&server.with_strict_scripts(), "app", &[tables, "+client|setname"]);
        let dead = connect(&named(&url, "dead")).await;
        declare(&dead, "celery").await;
        dead.declare(&transient_queues()).await.unwrap();
        let (_held, mut inbox) =
            consume(&dead, Prefetch::Session(3), &["celery", "celeriac.ear", "celery.replies"]).await;
        let heir = connect(&url).await;
        for (exchange, key) in [("news", ""), ("replies", "me"), ("celery", "celery")] {
            heir.publish(&Address::exchange(exchange, key), message(exchange, None)).await.unwrap();
            assert_eq!(body(&next(&mut inbox).await), exchange);
        }
        assert_eq!(heir.bindings().await.unwrap().len(), 2);

        let owners = format!("{namespace}owners");
        let owner = ask(&server, "0", &["ZRANGE", &owners, "0", "-1"]);
        cut_off(&server, "dead");
        ask(&server, "0", &["ZADD", &owners, "1", &owner]);
        let (session, mut inbox) = consume(&heir, Prefetch::Session(3), &["celery"]).await;
        let delivery = next(&mut inbox).await;
        assert_eq!((body(&delivery).as_str(), delivery.redelivered), ("celery", true));
        session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
        until(&server, "0", &["HKEYS", &format!("{namespace}queues")], "celery").await;
        assert_eq!(
            ask(&server, "0", &["EXISTS", "celery.replies", "_kombu.binding.replies", "unacked"]),
            "0"
        );

        heir.declare(&transient_queues()).await.unwrap();
        consume(&heir, Prefetch::Session(1), &["celeriac.ear"]).await.0.close().await;
        for queue in ["celeriac.ear", "celery.replies"] {
            heir.delete_queue(queue).await.unwrap();
        }

        ask(&server, "0", &["LPUSH", "theirs", "m"]);
        let report = Doctor::open(&transport(&url)).await.unwrap().examine().await.unwrap();
        assert!(report.findings.is_empty() && report.queues[0].consumers == 1, "{report:?}");
    }
}

/// A worker for other queues must neither end nor drop the messages.
#[tokio::test]
async fn leases_of_a_forbidden_queue_are_left_to_others() {
    let server = Redis::start();
    let wide = user(&server, "wide", &["~_kombu*", "~secret*", "+client|setname"]);
    let dead = connect(&named(&wide, "dead")).await;
    declare(&dead, "secret").await;
    declare(&dead, "celery").await;
    send(&dead, "secret", "m").await;
    send(&dead, "celery", "permitted").await;
    let (_held, mut inbox) = consume(&dead, Prefetch::Session(2), &["secret", "celery"]).await;
    next(&mut inbox).await;
    next(&mut inbox).await;
    let owners = "_kombu.binding_celeriac.owners";
    let owner = ask(&server, "0", &["ZRANGE", owners, "0", "-1"]);
    cut_off(&server, "dead");
    ask(&server, "0", &["ZADD", owners, "1", &owner]);
    let narrow = connect(&user(&server, "narrow", &["~_kombu*"])).await;
    declare(&narrow, "celery").await;
    let (_session, mut inbox) = consume(&narrow, Prefetch::Session(2), &["celery"]).await;
    assert_eq!(body(&next(&mut inbox).await), "permitted");
    celeriac_testkit::eventually(DEADLINE, "a denial", || {
        server.cli(&["ACL", "LOG"]).contains("secret").then_some(())
    });
    send(&narrow, "celery", "on").await;
    assert_eq!(body(&next(&mut inbox).await), "on");
    narrow.close().await;
    let heir = connect(&wide).await;
    let (_session, mut inbox) = consume(&heir, Prefetch::Session(1), &["secret"]).await;
    assert_eq!(body(&next(&mut inbox).await), "m");
}

#[tokio::test]
async fn an_auto_delete_queue_keeps_its_messages_for_another_namespace() {
    let server = Redis::start();
    let queue = Topology::task_queue(Queue { auto_delete: true, ..Queue::new("celery") });
    let leaving = connect(&user(&server, "leaving", &["~*"])).await;
    let staying = connect(&user(&server, "staying", &["~_kombu*"])).await;
    for connection in [&leaving, &staying] {
        connection.declare(&queue).await.unwrap();
    }
    for text in ["held", "waiting"] {
        send(&staying, "celery", text).await;
    }
    let (session, mut inbox) = consume(&leaving, Prefetch::Session(1), &["celery"]).await;
    next(&mut inbox).await;
    session.unsubscribe("celery").await.unwrap();
    leaving.close().await;
    let (_session, mut inbox) = consume(&staying, Prefetch::Session(2), &["celery"]).await;
    for text in ["held", "waiting"] {
        assert_eq!(body(&next(&mut inbox).await), text);
    }
}

/// Does what a worker does, until something fails.
async fn work(connection: &Arc<dyn Connection>, queue: &str) -> Result<(), Error> {
    connection.declare(&Topology::task_queue(Queue::new(queue))).await?;
    connection.declare(&transient_queues()).await?;
    try_send(connection, queue, "m").await?;
    connection.publish(&Address::exchange("news", ""), message("m", None)).await?;
    connection.bindings().await?;
    let (session, mut inbox) = connection.open_session(Prefetch::Session(1)).await?;
    session.subscribe(&Subscription::new("celeriac.ear")).await?;
    session.subscribe(&Subscription::new(queue)).await?;
    match tokio::time::timeout(DEADLINE, inbox.recv()).await.unwrap() {
        Some(Event::Lost(error)) => Err(error),
        _ => Ok(()),
    }
}

#[tokio::test]
async fn what_is_denied_is_named() {
    let server = Redis::start();
    for (rules, queue, name) in [
        (&["~_kombu*"][..], "secret", r#"the key "secret" "#),
        (&["~_kombu*", "~exact"], "exact", r#"the key "exact\u{6}\u{16}3""#),
        (&[], "celery", r#"the key "celeriac.owners""#),
        (&["~_kombu*", "-lpush"], "celery", "use LPUSH"),
        (&["~_kombu*", "-llen"], "celery", "use LLEN"),
        (&["~_kombu*", "-time"], "celery", "use TIME"),
        (&["~_kombu*", "-scan"], "celery", "use SCAN"),
        (&["~_kombu*", "-evalsha"], "celery", "'evalsha'"),
        (&["~_kombu*", "-subscribe"], "celery", "use SUBSCRIBE /0.news"),
        (&["~_kombu*", "resetchannels"], "celery", "the channel /0.news"),
    ] {
        server.cli(&["FLUSHALL"]);
        let connection = connect(&user(&server, "app", rules)).await;
        let outcome = work(&connection, queue).await;
        assert!(
            matches!(&outcome, Err(Error::AccessRefused { reason, .. }) if reason.contains(name)),
            "{rules:?}: {outcome:?}"
        );
        connection.close().await;
    }
}

/// The proxy would show nothing if it let these pass.
#[test]
fn the_strict_proxy_refuses_what_hosted_servers_refuse() {
    let strict = celeriac_testkit::redis().with_strict_scripts();
    for (script, keys, refusal) in [
        ("#!lua\nreturn 1", "1", "unexpected symbol"),
        ("return 1", "0", "without any input keys"),
        ("return redis.pcall('EXISTS', 'a', 'b')", "1", "undeclared key, key: b"),
    ] {
        let answer = strict.cli(&["EVAL", script, keys, "a"]);
        assert!(answer.contains(refusal), "{answer}");
    }
}

/// Only the first message of a route needs further calls, for the keys.
#[tokio::test]
async fn a_message_is_published_by_one_call() {
    let server = Redis::start();
    let connection = connect(&server.url(0)).await;
    declare(&connection, "q").await;
    send(&connection, "q", "first").await;
    server.cli(&["CONFIG", "RESETSTAT"]);
    for _ in 0..10 {
        send(&connection, "q", "routed").await;
        connection.publish(&Address::queue("q").mandatory(), message("direct", None)).await.unwrap();
    }
    let stats = server.cli(&["INFO", "commandstats"]);
    assert!(stats.contains("cmdstat_evalsha:calls=20,"), "{stats}");
}

mod long {
    use super::*;

    /// Each namespace takes over once, in a database of its own. Of the two others one owner dies, and one lives.
    #[tokio::test]
    async fn dead_owners_of_other_namespaces_are_reaped_and_living_ones_are_not() {
        let server = Redis::start();
        let strict = server.with_strict_scripts();
        let mut urls = Vec::new();
        for (number, (tables, _)) in USERS.into_iter().enumerate() {
            urls.push(user(&strict, &format!("user{number}"), &[tables, "+client|setname"]));
        }
        let take_over = async |heir: usize| {
            let url = |user: usize| format!("{}{heir}", urls[user % 3].strip_suffix('0').unwrap());
            let (victim, mut holders) = (format!("dead{heir}"), Vec::new());
            // A living owner would reap the dead one of its own namespace.
            for (url, text) in [(named(&url(heir + 1), &victim), "dead"), (url(heir + 2), "alive")] {
                let connection = connect(&url).await;
                declare(&connection, "celery").await;
                send(&connection, "celery", text).await;
                let (session, mut inbox) = consume(&connection, Prefetch::Session(1), &["celery"]).await;
                next(&mut inbox).await;
                holders.push((connection, session, inbox));
            }
            let report = Doctor::open(&transport(&url(heir))).await.unwrap().examine().await.unwrap();
            assert!(
                report.findings.is_empty()
                    && report.holders.iter().all(|holder| holder.life == Life::Unknown)
            );
            cut_off(&server, &victim);
            let connection = connect(&url(heir)).await;
            let (session, mut inbox) = consume(&connection, Prefetch::Session(2), &["celery"]).await;
            let delivery = next(&mut inbox).await;
            assert_eq!((body(&delivery).as_str(), delivery.redelivered), ("dead", true));
            session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
            send(&connection, "celery", "last").await;
            assert_eq!(body(&next(&mut inbox).await), "last");
            let leases = ask(&server, &heir.to_string(), &["HVALS", "unacked"]);
            assert!(leases.lines().count() == 2 && !leases.contains(r#""redelivered": true"#), "{leases}");
        };
        tokio::join!(take_over(0), take_over(1), take_over(2));
    }

    /// More than one call may have arguments.
    #[tokio::test]
    async fn thousands_of_messages_are_settled_at_once() {
        const COUNT: u64 = 4100;
        let server = Redis::start();
        let connection = connect(&server.with_strict_scripts().url(0)).await;
        declare(&connection, "q").await;
        send(&connection, "q", 0).await;
        futures_util::future::join_all((1..COUNT).map(|number| send(&connection, "q", number))).await;
        let (session, mut inbox) = consume(&connection, Prefetch::Session(0), &["q"]).await;
        for _ in 0..COUNT {
            next(&mut inbox).await;
        }
        session.settle(&[Settlement::AckThrough(COUNT)]).await.unwrap();
        assert_eq!(ask(&server, "0", &["EXISTS", "unacked", "unacked_index", "q"]), "0");
    }
}
