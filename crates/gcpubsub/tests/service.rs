//! What is special to Pub/Sub.

use std::sync::Arc;

use celeriac_broker::conformance::{DEADLINE, Fixture};
use celeriac_broker::{
    Address, Binding, Connection, Error, Event, Exchange, ExchangeKind, Inbox, Prefetch, Queue, Session,
    Subscription, Topology,
};
use celeriac_protocol::Message;
use celeriac_testkit::Pubsub;
use futures_util::future::try_join_all;
use tokio::time::timeout;

use crate::support::Project;

fn topology(kind: ExchangeKind, bindings: &[(&str, &str)]) -> Topology {
    Topology {
        exchanges: vec![Exchange::new("tasks", kind)],
        queues: bindings.iter().map(|(queue, _)| Queue::new(*queue)).collect(),
        bindings: bindings.iter().map(|(queue, key)| Binding::new(*queue, "tasks", *key)).collect(),
    }
}

async fn connect(project: &Project, kind: ExchangeKind, bindings: &[(&str, &str)]) -> Arc<dyn Connection> {
    let connection = project.transport().connect().await.unwrap();
    connection.declare(&topology(kind, bindings)).await.unwrap();
    connection
}

async fn consume(connection: &dyn Connection, queue: &str) -> (Arc<dyn Session>, Inbox) {
    let (session, inbox) = connection.open_session(Prefetch::Session(10)).await.unwrap();
    session.subscribe(&Subscription::new(queue)).await.unwrap();
    (session, inbox)
}

async fn next(inbox: &mut Inbox) -> Event {
    timeout(DEADLINE, inbox.recv()).await.unwrap().unwrap()
}

#[tokio::test]
async fn a_message_for_one_queue_skips_others_with_the_same_binding() {
    let Some(project) = Project::new("") else { return };
    let connection = connect(&project, ExchangeKind::Direct, &[("a", "key"), ("b", "key")]).await;
    for address in [Address::queue("a"), Address::exchange("tasks", "key")] {
        connection.publish(&address, Message::default()).await.unwrap();
    }
    assert_eq!((connection.purge("a").await, connection.purge("b").await), (Ok(2), Ok(1)));
}

#[tokio::test]
async fn each_connection_has_its_own_copy_of_a_fanout_queue() {
    let Some(project) = Project::new("") else { return };
    let first = connect(&project, ExchangeKind::Fanout, &[("a", "")]).await;
    let second = connect(&project, ExchangeKind::Fanout, &[("a", "")]).await;
    first.publish(&Address::exchange("tasks", ""), Message::default()).await.unwrap();
    for connection in [first, second] {
        let (_session, mut inbox) = consume(&*connection, "a").await;
        assert!(matches!(next(&mut inbox).await, Event::Delivery(_)));
        connection.close().await;
    }
}

#[tokio::test]
async fn bindings_that_no_filter_expresses_are_refused() {
    let Some(project) = Project::new("") else { return };
    let connection = project.transport().connect().await.unwrap();
    for bindings in [&[("a", "one"), ("a", "two")][..], &[("a", "a \"quoted\" key")]] {
        let declared = connection.declare(&topology(ExchangeKind::Direct, bindings)).await;
        assert!(matches!(declared, Err(Error::Unsupported { .. })), "{declared:?}");
    }
}

#[tokio::test]
async fn large_messages_that_wait_together_all_arrive() {
    let Some(project) = Project::new("") else { return };
    let connection = connect(&project, ExchangeKind::Direct, &[("a", "a")]).await;
    let (address, message) =
        (Address::queue("a"), Message { body: vec![7; 4 << 20].into(), ..Message::default() });
    try_join_all((0..3).map(|_| connection.publish(&address, message.clone()))).await.unwrap();
    assert_eq!(connection.purge("a").await, Ok(3));
}

#[tokio::test]
async fn the_connection_is_lost_after_the_retry_timeout() {
    let Some(emulator) = Pubsub::start() else { return };
    let project = Project::on(&emulator, "retry_timeout_seconds=0.2");
    let connection = connect(&project, ExchangeKind::Direct, &[("a", "a")]).await;
    let (_session, mut inbox) = consume(&*connection, "a").await;
    assert!(project.transport().is_reachable().await);
    emulator.process().kill();
    assert!(matches!(next(&mut inbox).await, Event::Lost(Error::Lost(_))));
    assert!(matches!(connection.closed().await, Error::Lost(_)));
    assert!(matches!(project.transport().connect().await, Err(Error::Connect { .. })));
}

#[tokio::test]
async fn a_publisher_restores_a_subscription_that_has_expired() {
    let Some(project) = Project::new("expiration_seconds=600") else { return };
    let publisher = connect(&project, ExchangeKind::Direct, &[("a", "a")]).await;
    let other = project.transport().connect().await.unwrap();
    other.delete_queue("a").await.unwrap();
    let publishing = async {
        while other.purge("a").await != Ok(1) {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
            publisher.publish(&Address::queue("a"), Message::default()).await.unwrap();
        }
    };
    timeout(DEADLINE, publishing).await.unwrap();
}

#[tokio::test]
async fn reply_queues_have_no_topics_of_their_own() {
    let Some(project) = Project::new("") else { return };
    let connection = project.transport().connect().await.unwrap();
    let queues = ["one", "two"].map(|name| Queue { exclusive: true, ..Queue::new(name) }).into();
    connection.declare(&Topology { queues, ..Topology::default() }).await.unwrap();
    let other = project.transport().connect().await.unwrap();
    other.publish(&Address::queue("one"), Message::default()).await.unwrap();
    assert_eq!((connection.purge("one").await, connection.purge("two").await), (Ok(1), Ok(0)));
    let by_topic = other.publish(&Address::exchange("one", "one"), Message::default()).await;
    assert!(matches!(by_topic, Err(Error::NotFound(_))), "{by_topic:?}");
}
