//! A session with more queues than one fetch reads.

use std::collections::HashSet;
use std::sync::Arc;

use celeriac_broker::{Address, Connection, Event, Inbox, Prefetch, Session, Settlement};
use celeriac_testkit::Redis;

use crate::support::*;

async fn tenants(
    url: &str,
    count: usize,
    prefetch: Prefetch,
) -> (Arc<dyn Connection>, Arc<dyn Session>, Inbox) {
    let (connection, names) =
        (connect(url).await, Vec::from_iter((0..count).map(|number| format!("t{number}"))));
    for name in &names {
        declare(&connection, name).await;
    }
    let (session, inbox) =
        consume(&connection, prefetch, &Vec::from_iter(names.iter().map(String::as_str))).await;
    (connection, session, inbox)
}

#[tokio::test]
async fn a_message_costs_the_commands_of_its_own_queue() {
    const COUNT: u64 = 200;
    let server = Redis::start();
    let (own, session, mut inbox) = tenants(&server.url(0), 100, Prefetch::Session(1)).await;
    let other = connect(&server.url(0)).await;
    server.cli(&["CONFIG", "RESETSTAT"]);
    // Redis does not notify a connection of its own messages, nor of those that it requeues.
    for (number, sender) in (0..COUNT).zip([&own, &other].into_iter().cycle()) {
        send(sender, &format!("t{}", number * 37 % 100), number).await;
        session.settle(&[Settlement::Requeue(next(&mut inbox).await.tag)]).await.unwrap();
        let delivery = next(&mut inbox).await;
        assert_eq!(body(&delivery), number.to_string());
        session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
    }
    let reads = statistic(&server, "commandstats", "cmdstat_exists:calls=");
    assert!(reads < 15 * COUNT, "{reads}");
}

#[tokio::test]
async fn the_most_urgent_messages_of_all_queues_come_first() {
    let (connection, session, mut inbox) =
        tenants(&celeriac_testkit::redis().fresh_url(), 30, Prefetch::Nothing).await;
    for number in 0..90 {
        let (queue, priority) = (format!("t{}", number % 30), [9, 3, 6, 0][number * 7 % 11 % 4]);
        connection.publish(&Address::queue(queue), message(priority, Some(priority))).await.unwrap();
    }
    session.set_prefetch(Prefetch::Session(100)).await.unwrap();
    let mut priorities = Vec::new();
    while priorities.len() < 90 {
        priorities.push(body(&next(&mut inbox).await));
    }
    assert!(priorities.is_sorted(), "{priorities:?}");
}

#[tokio::test]
async fn without_notifications_a_busy_queue_hides_no_other_and_no_deletion() {
    let server = Redis::start();
    server.cli(&["ACL", "SETUSER", "default", "-client|tracking"]);
    let (_connection, session, mut inbox) = tenants(&server.url(0), 40, Prefetch::Session(1)).await;
    let other = connect(&server.url(0)).await;
    for _ in 0..3 {
        send(&other, "t0", "busy").await;
    }
    let mut delivery = next(&mut inbox).await;
    send(&other, "t39", "rare").await;
    other.delete_queue("t20").await.unwrap();
    let mut seen = HashSet::new();
    let finding = async {
        while seen.len() < 3 {
            send(&other, "t0", "busy").await;
            session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
            delivery = loop {
                match inbox.recv().await.unwrap() {
                    Event::Delivery(delivery) => break delivery,
                    Event::Cancelled { queue } => seen.insert(queue),
                    other => panic!("{other:?}"),
                };
            };
            seen.insert(delivery.queue.to_string());
        }
    };
    tokio::time::timeout(DEADLINE, finding).await.unwrap();
    assert_eq!(seen, ["t0", "t20", "t39"].map(str::to_owned).into());
}

#[tokio::test]
async fn an_urgent_message_overtakes_other_backlogs_although_its_queue_has_one_that_is_less_urgent() {
    for tracking in ["+client|tracking", "-client|tracking"] {
        let server = Redis::start();
        server.cli(&["ACL", "SETUSER", "default", tracking]);
        let (_connection, session, mut inbox) = tenants(&server.url(0), 12, Prefetch::Nothing).await;
        let other = connect(&server.url(0)).await;
        let send = async |queue: &str, priority| {
            other.publish(&Address::queue(queue), message(priority, Some(priority))).await.unwrap();
        };
        for queue in ["t1", "t2", "t3", "t4", "t5"].repeat(2) {
            send(queue, 3).await;
        }
        send("t0", 9).await;
        send("t0", 0).await;
        session.set_prefetch(Prefetch::Session(1)).await.unwrap();
        let mut urgent = 0;
        let finding = async {
            while urgent < 3 {
                let delivery = next(&mut inbox).await;
                urgent += usize::from(body(&delivery) == "0");
                send(&delivery.queue, body(&delivery).parse().unwrap()).await;
                session.settle(&[Settlement::Ack(delivery.tag)]).await.unwrap();
            }
        };
        tokio::time::timeout(DEADLINE, finding).await.unwrap();
    }
}
