//! What one call of the fetching script takes, and what it costs Redis.

use std::ops::Range;

use celeriac_broker::{Prefetch, Settlement};
use celeriac_testkit::Redis;

use crate::support::*;

/// The script reads a list in slices that grow.
#[tokio::test]
async fn a_fetch_of_any_size_leases_the_oldest_messages_under_their_tags() {
    let server = celeriac_testkit::redis();
    let url = server.fresh_url();
    let connection = connect(&url).await;
    declare(&connection, "q").await;
    for number in 0..200 {
        send(&connection, "q", number).await;
    }
    let (session, mut inbox) = consume(&connection, Prefetch::Nothing, &["q"]).await;
    let mut expect = async |numbers: Range<u16>| {
        let mut tags = Vec::new();
        for number in numbers {
            let delivery = next(&mut inbox).await;
            assert_eq!(body(&delivery), number.to_string());
            tags.push(delivery.tag);
        }
        tags
    };
    let (mut held, mut tags) = (0, Vec::new());
    for count in [1, 2, 8, 9, 32, 33, 70] {
        session.set_prefetch(Prefetch::Session(held + count)).await.unwrap();
        tags.extend(expect(held..held + count).await);
        held += count;
        assert_eq!(ask(server, database(&url), &["LLEN", "q"]), (200 - held).to_string());
    }
    let requeued: Vec<_> = tags.drain(100..).map(Settlement::Requeue).collect();
    session.settle(&requeued).await.unwrap();
    expect(100..held).await;
}

/// The second message does not fit beside the first, although each fits into an answer.
#[tokio::test]
async fn a_message_that_does_not_fit_comes_with_the_next_answer() {
    let server = celeriac_testkit::redis();
    let url = server.fresh_url();
    let connection = connect(&url).await;
    for queue in ["a", "b"] {
        declare(&connection, queue).await;
        send(&connection, queue, queue.repeat(2 << 20)).await;
    }
    let (session, mut inbox) = consume(&connection, Prefetch::Nothing, &["a", "b"]).await;
    session.set_prefetch(Prefetch::Session(2)).await.unwrap();
    for queue in ["a", "b"] {
        let delivery = next(&mut inbox).await;
        assert!(*delivery.queue == *queue && body(&delivery) == queue.repeat(2 << 20), "{queue}");
    }
    session.settle(&[Settlement::AckThrough(2)]).await.unwrap();
    assert_eq!(ask(server, database(&url), &["EXISTS", "unacked", "unacked_index", "a", "b"]), "0");
}

#[tokio::test]
async fn a_message_of_a_backlog_costs_each_command_once() {
    const COUNT: u64 = 300;
    let server = Redis::start();
    let connection = connect(&server.url(0)).await;
    declare(&connection, "q").await;
    for number in 0..=COUNT {
        send(&connection, "q", number).await;
    }
    let (session, mut inbox) = consume(&connection, Prefetch::Session(1), &["q"]).await;
    let mut delivery = next(&mut inbox).await;
    server.cli(&["CONFIG", "RESETSTAT"]);
    for _ in 0..COUNT {
        session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
        delivery = next(&mut inbox).await;
    }
    // Heartbeats and the first sweep add some.
    for command in ["evalsha", "hdel", "zrem", "exists", "llen", "lrange", "hset", "ltrim"] {
        let calls = statistic(&server, "commandstats", &format!("cmdstat_{command}:calls="));
        assert!((COUNT..2 * COUNT).contains(&calls), "{calls} times {command}");
    }
}
