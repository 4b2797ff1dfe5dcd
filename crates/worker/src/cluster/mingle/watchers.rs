//! Asks the watchers of the cluster for the revoked ids that a starting worker does not know.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Error, Published};
use celeriac_cluster::NodeId;
use celeriac_cluster::membership::message::{Beat, Key, Message, Revokes};
use celeriac_cluster::membership::revocations::Reconciliation;
use tokio::time::{Instant, timeout, timeout_at};

use super::hello::TIMEOUT;
use crate::base::wall::now;
use crate::broker::connection::Mailbox;
use crate::cluster::exchange::{is_refused, publish};
use crate::shared::{BUSY, ClusterMailbox, Consumer};

/// How long the leader has for the first page of its answer before all watchers are asked.
const SILENCE: Duration = Duration::from_millis(200);
/// How long the watchers have to answer. Greeting all workers instead would be worse: while a thousand
/// workers start, it would slow down the leader even more.
const PATIENCE: Duration = Duration::from_secs(5);

/// The outcome of asking the watchers.
pub(super) enum Found {
    /// They have answered. `strangers` says whether there are workers that do not share their revoked ids
    /// with them.
    Watchers { strangers: bool },
    /// There are none.
    Nobody,
    /// The broker refuses the cluster exchange.
    Refused,
    /// The broker accepts no messages.
    Blocked,
    /// They do not answer, or there are none yet on a busy broker.
    Silent,
}

/// The exchange of messages by the mailbox of this worker.
struct Talk<'a> {
    consumer: &'a Consumer,
    mailbox: Mailbox,
    /// The last beat of a leader that was received.
    beat: Option<Beat>,
}

/// Asks the leader, or else all watchers, and adds the revoked ids from the answer.
///
/// Gossip uses the same mailbox later, because another one is expensive for a broker on which many workers
/// start at once. With `again`, after the broker was unavailable, it does not wait for late answers.
pub(super) async fn ask(consumer: &Arc<Consumer>, again: bool) -> Result<Found, Error> {
    let mailbox = match consumer.cluster.open_mailbox(consumer.control_broker()).await {
        Err(error) if is_refused(&error) => return Ok(Found::Refused),
        opened => opened?,
    };
    // If all workers that start on a busy broker greeted each other, it would break down. So they wait for a leader.
    let is_busy = consumer.cluster.is_broker_busy();
    let (exchange, question) = {
        let revoked = consumer.revokes.ids();
        Reconciliation::begin(consumer.cluster.node, true, &revoked, consumer.clock().forward(), now())
    };
    let mut talk = Talk { consumer, mailbox, beat: None };
    let found = talk.converse(exchange, &question, is_busy, again).await;
    if matches!(found, Ok(Found::Refused) | Err(_)) {
        talk.mailbox.close().await;
    } else {
        consumer.cluster.keep_mailbox(Some(ClusterMailbox { mailbox: talk.mailbox, beat: talk.beat }));
    }
    found
}

impl Talk<'_> {
    async fn converse(
        &mut self,
        mut exchange: Reconciliation,
        question: &Message,
        is_busy: bool,
        again: bool,
    ) -> Result<Found, Error> {
        let until = Instant::now() + if again { 2 * SILENCE } else { PATIENCE };
        let mut is_asked = false;
        for key in [Key::Lead, Key::Watchers] {
            is_asked |= match self.ask(key, question).await? {
                Ok(published) => published == Published::Accepted,
                Err(found) => return Ok(found),
            };
            let until = match key {
                _ if !is_asked => continue,
                Key::Lead => Instant::now() + SILENCE,
                _ => until,
            };
            if let Ok(Some(first)) = timeout_at(until, self.page()).await {
                return Ok(self.take_over(&mut exchange, first).await);
            }
        }
        match (is_busy, is_asked) {
            (false, _) => return Ok(Found::Nobody),
            (true, is_asked) if is_asked || again => return Ok(Found::Silent),
            (true, _) => {}
        }
        // Some of the starting workers continue soon, and one of them leads. Its beat comes before its
        // routing key works.
        let share = f64::from(self.consumer.cluster.node.0 as u32) / f64::from(u32::MAX);
        let pause = BUSY + (PATIENCE - BUSY).mul_f64(share);
        let Ok(Some(lead)) = timeout(pause, self.hear_beat()).await else { return Ok(Found::Silent) };
        match self.ask(Key::Node(lead), question).await? {
            Ok(Published::Accepted) => {}
            Ok(Published::Returned) => return Ok(Found::Silent),
            Err(found) => return Ok(found),
        }
        match timeout(PATIENCE, self.page()).await {
            Ok(Some(first)) => Ok(self.take_over(&mut exchange, first).await),
            _ => Ok(Found::Silent),
        }
    }

    /// Sends a question. The inner error says why it cannot be sent.
    async fn ask(&self, key: Key, question: &Message) -> Result<Result<Published, Found>, Error> {
        Ok(match timeout(TIMEOUT, publish(self.consumer, key, question, true)).await {
            Ok(Ok(published)) => Ok(published),
            Ok(Err(error)) if is_refused(&error) => Err(Found::Refused),
            // A full broker still delivers tasks.
            Ok(Err(Error::NotAccepted(_))) | Err(_) => Err(Found::Blocked),
            Ok(Err(error)) => return Err(error),
        })
    }

    /// Adds the revoked ids page by page, and sends the leader the ones that it does not know.
    async fn take_over(&mut self, exchange: &mut Reconciliation, first: Revokes) -> Found {
        let consumer = self.consumer;
        let until = Instant::now() + TIMEOUT;
        let lead = self.beat.as_ref().map_or(Key::Lead, |beat| Key::Node(beat.node));
        let mut next = first;
        loop {
            consumer.clock().adjust(next.clock);
            let unknown = consumer.revokes.change_ids(|revoked| exchange.on_page(&next, revoked, now()));
            if let Some(deltas) = unknown {
                for delta in &deltas {
                    let published = publish(consumer, lead, delta, false);
                    match timeout_at(until, published).await {
                        Ok(Ok(_)) => {}
                        // The leader notices the difference by the digests of later comparisons.
                        Ok(Err(error)) => tracing::debug!("mingle: our revokes could not be told: {error}"),
                        Err(_) => tracing::debug!("mingle: our revokes could not be told in time"),
                    }
                }
                return Found::Watchers { strangers: next.strangers };
            }
            match timeout_at(until, self.page()).await {
                Ok(Some(page)) => next = page,
                _ => return Found::Watchers { strangers: next.strangers },
            }
        }
    }

    /// The next page of an answer; `None` when the session is lost.
    async fn page(&mut self) -> Option<Revokes> {
        loop {
            if let Message::Revokes(page) = self.message().await? {
                return Some(page);
            }
        }
    }

    /// Waits for the beat of a leader; `None` when the session is lost.
    async fn hear_beat(&mut self) -> Option<NodeId> {
        loop {
            if let Message::Beat(beat) = self.message().await? {
                return Some(beat.node);
            }
        }
    }

    /// The next message; `None` when the session is lost. Only answers matter here; the roster follows later.
    async fn message(&mut self) -> Option<Message> {
        loop {
            let delivery = self.mailbox.recv().await?;
            self.mailbox.done(delivery.tag).await.ok()?;
            let Ok(message) = self.consumer.cluster.exchange.decode(&delivery.message).await else {
                self.consumer.counters.ignored_cluster.count();
                continue;
            };
            self.consumer.traffic.received(message.kind());
            if let Message::Beat(beat) = &message {
                self.beat = Some(beat.clone());
            }
            return Some(message);
        }
    }
}
