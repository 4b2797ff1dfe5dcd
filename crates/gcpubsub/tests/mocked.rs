//! Answers of the real service that the emulator never gives. `mock.py` gives them.

use std::sync::Arc;

use celeriac_broker::conformance::DEADLINE;
use celeriac_broker::{
    BrokerUrl, Connection, Delivery, Event, Inbox, Prefetch, Session, Settlement, Subscription, Transport,
};
use celeriac_gcpubsub::PubsubTransport;
use celeriac_testkit::{Process, Python, eventually};
use tokio::time::timeout;

/// A consumer of the mock that has received its first message.
struct Consumer {
    mock: Process,
    connection: Arc<dyn Connection>,
    session: Arc<dyn Session>,
    delivery: Delivery,
    _inbox: Inbox,
}

impl Consumer {
    async fn start(behaviour: &str) -> Self {
        Self::with_prefetch(behaviour, Prefetch::Session(10)).await
    }

    async fn with_prefetch(behaviour: &str, prefetch: Prefetch) -> Self {
        let mock = Process::start(
            Python::find().command().args(["-c", include_str!("mock.py")]).args(behaviour.split(' ')),
        );
        let host = mock.wait_for_line("127.0.0.1:", DEADLINE);
        let url = format!("gcpubsub://projects/shop?emulator_host={}&grpc_proxy=", host.trim());
        let connection =
            PubsubTransport::new(BrokerUrl::parse(&url).unwrap()).unwrap().connect().await.unwrap();
        let (session, mut inbox) = connection.open_session(prefetch).await.unwrap();
        session.subscribe(&Subscription::new("tasks")).await.unwrap();
        match timeout(DEADLINE, inbox.recv()).await {
            Ok(Some(Event::Delivery(delivery))) => {
                Consumer { mock, connection, session, delivery, _inbox: inbox }
            }
            other => panic!("{other:?}\n{}", mock.log()),
        }
    }

    /// Acknowledges the message, and returns all calls of this kind.
    async fn finish(self, kind: &str) -> Vec<String> {
        self.session.settle(&[Settlement::Ack(self.delivery.tag)]).await.unwrap();
        self.connection.close().await;
        self.calls(kind)
    }

    fn calls(&self, kind: &str) -> Vec<String> {
        self.mock.stdout().lines().filter(|line| line.starts_with(kind)).map(str::to_owned).collect()
    }
}

#[tokio::test]
async fn a_backlog_arrives_although_pulls_find_nothing() {
    let consumer = Consumer::start("empty-pulls").await;
    let expected = ["pull, return_immediately=False", "stream 60", "deadline 240 fresh: done"];
    assert_eq!(consumer.calls("")[1..], expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_is_pulled_although_no_pull_is_full() {
    let consumer = Consumer::with_prefetch("partial-pulls", Prefetch::Session(1000)).await;
    consumer.mock.wait_for_line("stream", DEADLINE);
    assert_eq!(consumer.calls("pull").len(), 3, "for 100, 100 and 1 messages");
}

#[tokio::test]
async fn a_message_that_has_expired_on_its_way_is_not_delivered() {
    let consumer = Consumer::start("expired long-status").await;
    assert_eq!(consumer.delivery.routing_key, "fresh");
    assert_eq!(consumer.calls("deadline"), ["deadline 240 expired fresh: refused"]);
    assert_eq!(consumer.finish("ack").await, ["ack fresh: done"]);
}

#[tokio::test]
async fn transient_failures_of_a_receipt_are_retried() {
    let consumer = Consumer::start("transient").await;
    let attempts =
        |call: &str| ["refused", "refused", "done"].map(|outcome| format!("{call} fresh: {outcome}"));
    assert_eq!(consumer.calls("deadline"), attempts("deadline 240"));
    assert_eq!(consumer.finish("ack").await, attempts("ack"));
}

#[tokio::test]
async fn a_receipt_that_keeps_failing_is_given_up() {
    let attempts = Consumer::start("stuck").await.finish("ack").await.len();
    // The pauses between nine attempts are longer than a third of the lease.
    assert!((1..=9).contains(&attempts), "{attempts}");
}

#[tokio::test]
async fn a_surplus_is_extended_and_not_returned_if_there_is_a_dead_letter_topic() {
    let consumer = Consumer::start("dead-letter").await;
    let second_change = eventually(DEADLINE, "a second change of the surplus", || {
        consumer.calls("deadline").into_iter().filter(|call| call.contains("surplus-9")).nth(1)
    });
    assert!(second_change.starts_with("deadline 10 "), "{second_change}");
}
