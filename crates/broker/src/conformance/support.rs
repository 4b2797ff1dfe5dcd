//! The steps and assertions that the properties share.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use celeriac_protocol::Message;

use super::Fixture;
use crate::{
    Address, Connection, Delivery, Error, Event, Inbox, Prefetch, Published, Queue, Session, Settlement,
    StandardFeature, Subscription, Topology,
};

/// A session with its inbox.
pub(super) struct Consumer {
    pub session: Arc<dyn Session>,
    pub inbox: Inbox,
}

pub(super) async fn connect(fixture: &impl Fixture) -> Arc<dyn Connection> {
    fixture.transport().connect().await.expect("the broker is there")
}

/// Declares plain queues and returns their names.
pub(super) async fn queues<const N: usize>(
    fixture: &impl Fixture,
    connection: &Arc<dyn Connection>,
    names: [&str; N],
) -> [String; N] {
    let names = names.map(|name| fixture.name(name));
    let queues = names.iter().map(Queue::new).collect();
    connection.declare(&Topology { queues, ..Topology::default() }).await.expect("plain queues");
    names
}

pub(super) async fn declare_queue(connection: &Arc<dyn Connection>, queue: Queue) {
    let topology = Topology { queues: vec![queue], ..Topology::default() };
    connection.declare(&topology).await.expect("a new queue");
}

pub(super) fn message(body: impl ToString) -> Message {
    Message { body: Bytes::from(body.to_string()), ..Message::default() }
}

pub(super) async fn send(connection: &Arc<dyn Connection>, queue: &str, body: impl ToString) {
    let address = Address::queue(queue).mandatory();
    assert_eq!(connection.publish(&address, message(body)).await, Ok(Published::Accepted));
}

/// Polls until a condition is true. If it never is, the deadline of the test ends this.
pub(super) async fn until<F: Future<Output = bool>>(mut condition: impl FnMut() -> F) {
    while !condition().await {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

pub(super) async fn until_gone(connection: &Arc<dyn Connection>, queue: &str) {
    until(|| async { matches!(connection.queue_len(queue).await, Err(Error::NotFound(_))) }).await;
}

pub(super) async fn until_len(
    fixture: &impl Fixture,
    connection: &Arc<dyn Connection>,
    queue: &str,
    len: u64,
) {
    if lacks(fixture, StandardFeature::QueueLengths) {
        return assert_unsupported(connection.queue_len(queue).await);
    }
    until(|| async { connection.queue_len(queue).await == Ok(len) }).await;
}

pub(super) async fn assert_empty(fixture: &impl Fixture, connection: &Arc<dyn Connection>, queue: &str) {
    if lacks(fixture, StandardFeature::QueueLengths) {
        return assert_eq!(connection.purge(queue).await, Ok(0));
    }
    assert_eq!(connection.queue_len(queue).await, Ok(0));
}

pub(super) fn lacks(fixture: &impl Fixture, capability: StandardFeature) -> bool {
    !fixture.transport().supports(capability)
}

pub(super) fn assert_unsupported<T: std::fmt::Debug>(result: Result<T, Error>) {
    assert!(matches!(result, Err(Error::Unsupported { .. })), "{result:?}");
}

pub(super) fn assert_redelivered(fixture: &impl Fixture, delivery: &Delivery, expected: bool) {
    assert!(
        delivery.redelivered == expected || lacks(fixture, StandardFeature::RedeliveryMarks),
        "{delivery:?}"
    );
}

/// Sorts bodies that are numbers, if the broker keeps no order.
pub(super) fn ordered(fixture: &impl Fixture, mut bodies: Vec<String>) -> Vec<String> {
    if lacks(fixture, StandardFeature::Order) {
        bodies.sort_by_key(|body| body.parse::<u64>().ok());
    }
    bodies
}

pub(super) fn body(delivery: &Delivery) -> String {
    String::from_utf8_lossy(&delivery.message.body).into_owned()
}

impl Consumer {
    pub(super) async fn new(
        connection: &Arc<dyn Connection>,
        prefetch: Prefetch,
        queues: &[&String],
    ) -> Self {
        let (session, inbox) = connection.open_session(prefetch).await.expect("an open connection");
        for queue in queues {
            session.subscribe(&Subscription::new(*queue)).await.expect("the queue is there");
        }
        Consumer { session, inbox }
    }

    pub(super) async fn next(&mut self) -> Delivery {
        match self.inbox.recv().await {
            Some(Event::Delivery(delivery)) => delivery,
            other => panic!("no delivery but {other:?}"),
        }
    }

    pub(super) async fn take(&mut self, count: usize) -> Vec<Delivery> {
        let mut deliveries = Vec::with_capacity(count);
        while deliveries.len() < count {
            deliveries.push(self.next().await);
        }
        deliveries
    }

    pub(super) async fn bodies(&mut self, count: usize) -> Vec<String> {
        self.take(count).await.iter().map(body).collect()
    }

    /// Asserts that nothing was delivered. Call this only after an event that shows that it would have
    /// arrived by now.
    pub(super) fn assert_idle(&mut self) {
        if let Ok(event) = self.inbox.try_recv() {
            panic!("nothing may come, but {event:?} did");
        }
    }

    pub(super) async fn settle(&self, settlements: &[Settlement]) {
        self.session.settle(settlements).await.expect("an open session");
    }
}
