//! Messages that are larger than the output buffer of a subscribed socket, 32 MB. Each test has a server of its
//! own, because Redis serves nobody else while it copies one.

use std::sync::Arc;

use bytes::Bytes;
use celeriac_broker::{
    Address, Binding, Connection, Exchange, ExchangeKind, Inbox, Prefetch, Queue, Session, Settlement,
    Topology,
};
use celeriac_testkit::Redis;

use crate::support::*;

/// kombu's envelope makes the body a third longer.
const SIZE: usize = 30 << 20;

/// Consumes a queue like a worker, over a socket that also subscribes to a channel.
async fn consume_and_subscribe(connection: &Arc<dyn Connection>, own: &str) -> (Arc<dyn Session>, Inbox) {
    let topology = Topology {
        exchanges: vec![Exchange::new("events", ExchangeKind::Fanout)],
        queues: vec![Queue { auto_delete: true, ..Queue::new(own) }],
        bindings: vec![Binding::new(own, "events", "")],
    };
    connection.declare(&topology).await.unwrap();
    consume(connection, Prefetch::Session(5), &[own, "q"]).await
}

async fn send_large(connection: &Arc<dyn Connection>) {
    send_bytes(connection, SIZE).await;
}

async fn send_bytes(connection: &Arc<dyn Connection>, size: usize) {
    let mut large = message("", None);
    large.body = Bytes::from(vec![b'x'; size]);
    connection.publish(&Address::exchange("q", "q"), large).await.unwrap();
}

#[tokio::test]
async fn a_large_message_is_delivered_once() {
    let server = &Redis::start();
    let url = server.fresh_url();
    let connection = connect(&url).await;
    declare(&connection, "q").await;
    send(&connection, "q", 1).await;
    send_large(&connection).await;
    send(&connection, "q", 2).await;
    let (session, mut inbox) = consume_and_subscribe(&connection, "a").await;
    let mut seen = Vec::new();
    for _ in 0..3 {
        let delivery = next(&mut inbox).await;
        seen.push((delivery.message.body.len(), delivery.redelivered));
        session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
    }
    seen.sort_unstable();
    assert_eq!(seen, [(1, false), (1, false), (SIZE, false)]);
    assert_eq!(ask(server, database(&url), &["EXISTS", "unacked", "unacked_index", "q"]), "0");
}

#[tokio::test]
async fn a_large_message_may_take_longer_than_the_socket_timeout() {
    let server = Redis::start();
    let connection = connect(&format!("{}?socket_timeout=10", server.url(0))).await;
    declare(&connection, "q").await;
    server.cli(&["CLIENT", "PAUSE", "15000", "WRITE"]);
    send_large(&connection).await;
    assert_eq!(ask(&server, "0", &["LLEN", "q"]), "1");
}

/// By its receiver, by the reaper of a lost connection, and by a connection that closes.
#[tokio::test]
async fn a_large_message_is_requeued() {
    let server = &Redis::start();
    let url = server.fresh_url();
    let database = database(&url);
    let victim = format!("large-{database}");
    let dying = connect(&named(&url, &victim)).await;
    declare(&dying, "q").await;
    send_large(&dying).await;
    let (session, mut inbox) = consume_and_subscribe(&dying, "a").await;
    let first = next(&mut inbox).await;
    session.settle(&[Settlement::Requeue(first.tag)]).await.unwrap();
    let again = next(&mut inbox).await;
    assert_eq!((again.message.body.len(), again.redelivered), (SIZE, true));
    let [dead] = &owners(server, database)[..] else { panic!("one owner") };
    cut_off(server, &victim);
    age(server, database, dead);

    let connection = connect(&url).await;
    let (_session, mut inbox) = consume_and_subscribe(&connection, "b").await;
    send(&connection, "q", 1).await;
    let mut seen = [next(&mut inbox).await.message.body.len(), next(&mut inbox).await.message.body.len()];
    seen.sort_unstable();
    assert_eq!(seen, [1, SIZE]);
    connection.close().await;
    assert_eq!(ask(server, database, &["LLEN", "q"]), "2");
    assert_eq!(ask(server, database, &["EXISTS", "unacked", "unacked_index"]), "0");
}

/// While `refused`, Redis disconnects every client that fetches a large message.
fn refuse_large(server: &Redis, refused: bool) {
    let limit = if refused { "normal 8mb 0 0" } else { "normal 0 0 0" };
    server.cli(&["CONFIG", "SET", "client-output-buffer-limit", limit]);
}

#[tokio::test]
async fn a_large_message_that_cannot_be_requeued_delays_no_other() {
    let server = Redis::start();
    let dying = connect(&named(&server.url(0), "dying")).await;
    declare(&dying, "q").await;
    send(&dying, "q", "old").await;
    send_large(&dying).await;
    send(&dying, "q", "new").await;
    let (_held, mut inbox) = consume_and_subscribe(&dying, "a").await;
    for _ in 0..3 {
        next(&mut inbox).await;
    }
    refuse_large(&server, true);
    cut_off(&server, "dying");

    let connection = connect(&server.url(0)).await;
    let (_session, mut inbox) = consume(&connection, Prefetch::Session(5), &["q"]).await;
    let mut seen = [body(&next(&mut inbox).await), body(&next(&mut inbox).await)];
    seen.sort_unstable();
    assert_eq!(seen, ["new", "old"]);
    refuse_large(&server, false);
    assert_eq!(next(&mut inbox).await.message.body.len(), SIZE);
}

#[tokio::test]
async fn a_large_message_that_cannot_be_fetched_does_not_count() {
    let server = Redis::start();
    let connection = connect(&server.url(0)).await;
    declare(&connection, "q").await;
    send_large(&connection).await;
    send(&connection, "q", 1).await;
    refuse_large(&server, true);
    let (session, mut inbox) = consume(&connection, Prefetch::Session(1), &["q"]).await;
    let other = next(&mut inbox).await;
    assert_eq!(body(&other), "1");
    refuse_large(&server, false);
    let large = next(&mut inbox).await;
    assert_eq!(large.message.body.len(), SIZE);
    // Now it counts towards the prefetch limit like any other.
    session.settle(&[Settlement::Ack(other.tag)]).await.unwrap();
    send(&connection, "q", 2).await;
    assert_eq!(ask(&server, "0", &["LLEN", "q"]), "1");
    session.settle(&[Settlement::Ack(large.tag)]).await.unwrap();
    assert_eq!(body(&next(&mut inbox).await), "2");
}

/// A session that cannot fetch them leaves most of them to others.
#[tokio::test]
async fn few_large_messages_are_leased_in_vain() {
    const SIZE: usize = 7 << 20;
    let server = Redis::start();
    let connection = connect(&server.url(0)).await;
    declare(&connection, "q").await;
    for _ in 0..20 {
        send_bytes(&connection, SIZE).await;
    }
    refuse_large(&server, true);
    let (_session, _inbox) = consume(&connection, Prefetch::Session(1), &["q"]).await;
    until(&server, "0", &["LLEN", "q"], "3").await;
    refuse_large(&server, false);
    let other = connect(&server.url(0)).await;
    let (_other, mut inbox) = consume(&other, Prefetch::Session(5), &["q"]).await;
    for _ in 0..3 {
        assert_eq!(next(&mut inbox).await.message.body.len(), SIZE);
    }
}

/// Redis serves nobody else while it copies them.
#[tokio::test]
async fn large_messages_are_leased_one_by_one() {
    let server = Redis::start();
    let connection = connect(&server.url(0)).await;
    declare(&connection, "q").await;
    for _ in 0..3 {
        send_large(&connection).await;
    }
    server.cli(&["CONFIG", "RESETSTAT"]);
    let (_session, mut inbox) = consume(&connection, Prefetch::Session(5), &["q"]).await;
    for _ in 0..3 {
        assert_eq!(next(&mut inbox).await.message.body.len(), SIZE);
    }
    let stats = server.cli(&["INFO", "commandstats"]);
    assert!(stats.contains("cmdstat_hset:calls=3,"), "{stats}");
}
