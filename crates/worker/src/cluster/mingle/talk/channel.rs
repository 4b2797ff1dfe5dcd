//! Sends a starting worker's questions for the revoked ids and receives the answers, all within one time limit.

use std::time::Duration;

use celeriac_broker::{Error, Published};
use celeriac_cluster::membership::message::{Key, Message};
use tokio::time::{Instant, timeout_at};

use crate::broker::connection::Mailbox;
use crate::broker::topology::roster_of;
use crate::cluster::exchange::{is_refused, publish};
use crate::cluster::mingle::timeouts::Timeouts;
use crate::shared::Consumer;

/// How long all questions and answers together may take, whatever arrives.
const LIMIT: Duration = Duration::from_secs(180);

/// Why nobody can be asked.
pub(in crate::cluster::mingle) enum Obstacle {
    /// The broker refuses the cluster exchange.
    Refused,
    /// The broker accepts no messages.
    Blocked,
    Failed(Error),
}

pub(super) enum Received {
    /// It is for this worker alone.
    Direct(Message),
    Broadcast(Message),
}

pub(super) struct Channel<'a> {
    consumer: &'a Consumer,
    mailbox: Mailbox,
    timeouts: Timeouts,
    end: Instant,
}

impl<'a> Channel<'a> {
    pub(super) fn new(consumer: &'a Consumer, mailbox: Mailbox, timeouts: Timeouts) -> Self {
        Channel { consumer, mailbox, timeouts, end: Instant::now() + LIMIT }
    }

    pub(super) fn into_mailbox(self) -> Mailbox {
        self.mailbox
    }

    pub(super) fn has_time_left(&self) -> bool {
        Instant::now() < self.end
    }

    /// Returns whether the broker reports a receiver.
    pub(super) async fn send(&self, key: Key, message: &Message) -> Result<bool, Obstacle> {
        let publishing = publish(self.consumer, key, message, /* mandatory */ true);
        match self.timeouts.confirmation(self.consumer, publishing).await {
            Ok(published) => Ok(published == Published::Accepted),
            Err(error) if is_refused(&error) => Err(Obstacle::Refused),
            // This is no failure of the start: a broker that is too full for messages still delivers tasks.
            Err(Error::NotAccepted(_)) => Err(Obstacle::Blocked),
            Err(error) => Err(Obstacle::Failed(error)),
        }
    }

    /// The next message, or `None` at the deadline. It skips the leader's list of all workers, which gossip gets later.
    pub(super) async fn receive(&mut self, deadline: Instant) -> Result<Option<Received>, Obstacle> {
        let (consumer, deadline) = (self.consumer, deadline.min(self.end));
        let lost = || Obstacle::Failed(Error::Lost("the queue for answers is gone".to_owned()));
        // `timeout_at` returns a waiting message even after the deadline, so a flood needs the limit too.
        while self.has_time_left()
            && let Ok(delivery) = timeout_at(deadline, self.mailbox.recv()).await
        {
            let delivery = delivery.ok_or_else(lost)?;
            self.mailbox.done_soon(delivery.tag).await.map_err(Obstacle::Failed)?;
            if roster_of(&delivery.message.headers).is_some() {
                continue;
            }
            let Ok(message) = consumer.cluster.exchange.decode(&delivery.message).await else {
                consumer.counters.ignored_cluster.count();
                continue;
            };
            consumer.traffic.received(message.kind());
            let is_direct = *delivery.routing_key == Key::Node(consumer.cluster.node).to_string();
            let received = if is_direct { Received::Direct(message) } else { Received::Broadcast(message) };
            return Ok(Some(received));
        }
        Ok(None)
    }
}
