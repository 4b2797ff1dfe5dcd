//! The parameters by which the transport acts as an older kombu does.

use std::time::Duration;

use celeriac_broker::{Address, Binding, Exchange, ExchangeKind, Published, Queue, Topology};
use celeriac_testkit::Redis;

use crate::support::*;

/// During a deploy, the first connection is that of a released worker.
#[tokio::test]
async fn without_queue_expiry_only_temporary_queues_expire() {
    let server = Redis::start();
    let expiring = |name: &str| Queue { expires: Some(Duration::from_secs(900)), ..Queue::new(name) };
    let replies = Queue { auto_delete: true, durable: false, ..expiring("replies") };
    let topology =
        Topology { queues: vec![expiring("tasks"), expiring("backlog"), replies], ..Topology::default() };
    let released = connect(&server.url(0)).await;
    released.declare(&topology).await.unwrap();
    released.publish(&Address::queue("backlog"), message(1, None)).await.unwrap();
    let connection = connect(&format!("{}?queue_expiry=false", server.url(0))).await;
    connection.declare(&topology).await.unwrap();
    for (queue, expires) in [("tasks", false), ("backlog", false), ("replies", true)] {
        connection.publish(&Address::queue(queue), message(1, None)).await.unwrap();
        let seconds: i64 = server.cli(&["TTL", queue]).trim().parse().unwrap();
        assert_eq!((1..=900).contains(&seconds), expires, "{queue}: {seconds}");
    }
}

#[tokio::test]
async fn a_wide_wildcard_matches_several_words() {
    let server = Redis::start();
    for (database, query, of_several) in
        [(0, "", Published::Returned), (1, "?wide_wildcards=true", Published::Accepted)]
    {
        let connection = connect(&format!("{}{query}", server.url(database))).await;
        let topology = Topology {
            exchanges: vec![Exchange::new("news", ExchangeKind::Topic)],
            queues: vec![Queue::new("q")],
            bindings: vec![Binding::new("q", "news", "a.*.z")],
        };
        connection.declare(&topology).await.unwrap();
        for (key, expected) in
            [("a.b.z", Published::Accepted), ("a.z", Published::Returned), ("a.b.c.z", of_several)]
        {
            let published =
                connection.publish(&Address::exchange("news", key).mandatory(), message(key, None)).await;
            assert_eq!(published, Ok(expected), "{key}{query}");
        }
    }
}
