//! A starting worker's questions about revokes, and its wait for the pages of an answer.

use std::collections::HashSet;
use std::time::Duration;

use celeriac_broker::{Error, Published};
use celeriac_cluster::NodeId;
use celeriac_cluster::membership::limits::MAX_MEMBERS;
use celeriac_cluster::membership::message::{Beat, Key, Message, Revokes};
use celeriac_cluster::membership::revocations::Reconciliation;
use celeriac_protocol::Revoked;
use tokio::time::{Instant, timeout_at};

use super::patience::Patience;
use crate::base::wall::now;
use crate::broker::connection::Mailbox;
use crate::broker::topology::roster_of;
use crate::cluster::exchange::{is_refused, publish};
use crate::shared::{ClusterMailbox, Consumer};

/// The silence after which a worker that has begun to answer counts as gone.
pub(super) const SILENCE: Duration = Duration::from_secs(5);
/// How long a worker that greets all others may take to become the leader.
const GREETER: Duration = Duration::from_secs(30);
/// How long all of this may take, whatever arrives.
const LIMIT: Duration = Duration::from_secs(180);

/// Why nobody can be asked.
pub(super) enum Obstacle {
    /// The broker refuses the cluster exchange.
    Refused,
    /// The broker accepts no messages.
    Blocked,
    Failed(Error),
}

/// A complete answer.
pub(super) struct Answer {
    /// Whether there are workers that do not share their revoked ids with its sender.
    pub(super) strangers: bool,
    /// The ids that its sender has lacked.
    pub(super) news: Revoked,
    /// Whether it is empty, and may come from a leader that gives such an answer when it is busy.
    pub(super) is_doubtful: bool,
}

/// Who has received the questions so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    Nobody,
    /// The broker accepts all messages, and no leader or watcher has been heard.
    Unknown,
    Somebody,
}

pub(super) struct Talk<'a> {
    consumer: &'a Consumer,
    mailbox: Mailbox,
    patience: Patience,
    reconciliation: Reconciliation,
    /// The last beat that has arrived.
    beat: Option<Beat>,
    reach: Reach,
    /// The leaders that were asked by their own keys.
    asked: HashSet<NodeId>,
    /// Whether a leader has confirmed the question with a beat.
    is_confirmed: bool,
    has_page: bool,
    has_greeter: bool,
    /// Whether a beat has arrived since the last look.
    has_beat: bool,
    /// Whether the questions so far are given up, so that each new leader is asked at once.
    is_overdue: bool,
    end: Instant,
}

impl<'a> Talk<'a> {
    pub(super) fn new(consumer: &'a Consumer, mailbox: Mailbox, patience: Patience) -> Self {
        Talk {
            consumer,
            mailbox,
            patience,
            reconciliation: begin(consumer).0,
            beat: None,
            reach: Reach::Nobody,
            asked: HashSet::new(),
            is_confirmed: false,
            has_page: false,
            has_greeter: false,
            has_beat: false,
            is_overdue: false,
            end: Instant::now() + LIMIT,
        }
    }

    pub(super) fn into_mailbox(self) -> ClusterMailbox {
        ClusterMailbox { mailbox: self.mailbox, beat: self.beat }
    }

    pub(super) fn reach(&self) -> Reach {
        self.reach
    }

    /// Whether a worker has received any question.
    pub(super) fn is_asked(&self) -> bool {
        self.reach == Reach::Somebody
    }

    /// Asks for the revokes that this worker lacks. Returns whether the question has a receiver.
    pub(super) async fn ask(&mut self, key: Key) -> Result<bool, Obstacle> {
        let has_receiver = self.send(key, &begin(self.consumer).1).await?;
        if has_receiver && (self.reach == Reach::Nobody || self.beat.is_some()) {
            self.reach = Reach::Somebody;
        }
        Ok(has_receiver)
    }

    /// After a silence, finds out what the broker's receipts are worth.
    pub(super) async fn doubt(&mut self) -> Result<(), Obstacle> {
        let node = self.consumer.cluster.node;
        let has_sign_of_life = self.beat.is_some() || self.has_page;
        if !has_sign_of_life && self.send(Key::Node(node.nobody()), &Message::Probe { node }).await? {
            self.reach = Reach::Unknown;
        }
        Ok(())
    }

    /// Tells the other starting workers that this one greets all workers, and will then lead.
    pub(super) async fn announce_greeting(&mut self) -> Result<(), Obstacle> {
        self.send(Key::Change, &Message::Probe { node: self.consumer.cluster.node }).await.map(drop)
    }

    /// Waits for an answer until this silence, or for as long as pages arrive. It also asks each leader that appears.
    pub(super) async fn answer(&mut self, silence: Duration) -> Result<Option<Answer>, Obstacle> {
        let mut deadline = Instant::now() + silence;
        loop {
            let allowed = match self.next(deadline).await? {
                Some((Message::Revokes(page), true)) => match self.on_page(&page).await {
                    Some(answer) => return Ok(Some(answer)),
                    None => Some(SILENCE),
                },
                Some((Message::Beat(beat), true)) => {
                    self.asked.extend((self.asked.len() < MAX_MEMBERS).then_some(beat.node));
                    (self.beat, self.is_confirmed, self.has_beat) = (Some(beat), true, true);
                    self.reach = Reach::Somebody;
                    Some(SILENCE)
                }
                Some((Message::Beat(beat), false)) => {
                    (self.beat, self.has_beat) = (Some(beat), true);
                    // An earlier question may have reached it.
                    ((!self.is_asked() || self.is_overdue) && self.ask_new_leader().await?).then_some(SILENCE)
                }
                Some((Message::Probe { .. }, _)) if !self.is_asked() => {
                    self.has_greeter = true;
                    Some(GREETER)
                }
                Some(_) => None,
                None if self.ask_new_leader().await? => Some(SILENCE),
                None => return Ok(None),
            };
            if let Some(allowed) = allowed {
                let next = Instant::now() + self.patience.stretch(allowed);
                // The caller asks an overdue leader again at the deadline, so its pause must not shrink.
                deadline = if self.is_overdue { deadline.max(next) } else { next };
            }
        }
    }

    /// Asks the sender of the last beat, once. Returns whether it has received the question.
    async fn ask_new_leader(&mut self) -> Result<bool, Obstacle> {
        match self.beat.as_ref().map(|beat| beat.node) {
            Some(leader) if Instant::now() < self.end && self.asked.insert(leader) => {
                self.is_confirmed = false;
                self.ask(Key::Node(leader)).await
            }
            _ => Ok(false),
        }
    }

    /// Whether the leader's digest shows other revokes than this worker has. `None` if no beat arrives.
    pub(super) async fn leader_differs(&mut self, silence: Duration) -> Result<Option<bool>, Obstacle> {
        let Message::Compare(ours) = begin(self.consumer).1 else { return Ok(None) };
        let differs = |beat: &Option<Beat>| beat.as_ref().map(|beat| Reconciliation::differs(&ours, beat));
        let deadline = Instant::now() + silence;
        if differs(&self.beat) != Some(false)
            && self.send(self.leader(), &Message::Probe { node: ours.node }).await?
        {
            while let Some((message, is_direct)) = self.next(deadline).await? {
                if let Message::Beat(beat) = message {
                    self.beat = Some(beat);
                    if is_direct {
                        break;
                    }
                }
            }
        }
        Ok(differs(&self.beat))
    }

    /// A new leader has only its own key.
    pub(super) fn leader(&self) -> Key {
        self.beat.as_ref().map_or(Key::Lead, |beat| Key::Node(beat.node))
    }

    /// The number of members, as far as a leader has told it.
    pub(super) fn size(&self) -> usize {
        self.beat.as_ref().map_or(0, |beat| beat.size)
    }

    /// The usual time for an answer is over.
    pub(super) fn set_overdue(&mut self) {
        (self.is_overdue, self.has_beat) = (true, false);
    }

    /// Whether a leader has sent a beat since the last call.
    pub(super) fn take_beat(&mut self) -> bool {
        std::mem::take(&mut self.has_beat) && Instant::now() < self.end
    }

    /// Whether another worker has announced its greeting since the last call.
    pub(super) fn take_greeter(&mut self) -> bool {
        std::mem::take(&mut self.has_greeter) && Instant::now() < self.end
    }

    /// Adds the ids of a page. After the last one, it sends the leader those that it lacks.
    async fn on_page(&mut self, page: &Revokes) -> Option<Answer> {
        let consumer = self.consumer;
        (self.reach, self.has_page) = (Reach::Somebody, true);
        consumer.clock().adjust(page.clock);
        let deltas = consumer.revokes.change_ids(|ids| self.reconciliation.on_page(page, ids, now()))?;
        let (mut news, mut is_taken) = (Revoked::default(), true);
        for delta in &deltas {
            if let Message::Delta { ids } = delta {
                ids.iter().for_each(|(id, _)| _ = news.add(id, now()));
            }
            // Otherwise the leader notices the difference by the digests of later comparisons.
            is_taken = is_taken && self.send(self.leader(), delta).await.is_ok();
        }
        let is_doubtful = page.buckets.is_empty() && !self.is_confirmed;
        Some(Answer { strangers: page.strangers, news, is_doubtful })
    }

    /// Returns whether the message has a receiver.
    async fn send(&self, key: Key, message: &Message) -> Result<bool, Obstacle> {
        let publishing = publish(self.consumer, key, message, true);
        match self.patience.confirmation(self.consumer, publishing).await {
            Ok(published) => Ok(published == Published::Accepted),
            Err(error) if is_refused(&error) => Err(Obstacle::Refused),
            // A full broker still delivers tasks.
            Err(Error::NotAccepted(_)) => Err(Obstacle::Blocked),
            Err(error) => Err(Obstacle::Failed(error)),
        }
    }

    /// The next message before a deadline, and whether it is for this worker alone. The roster follows later.
    async fn next(&mut self, deadline: Instant) -> Result<Option<(Message, bool)>, Obstacle> {
        let (consumer, deadline) = (self.consumer, deadline.min(self.end));
        let lost = || Obstacle::Failed(Error::Lost("the queue for answers is gone".to_owned()));
        // What has arrived goes before the deadline, but not before the end.
        while Instant::now() < self.end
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
            return Ok(Some((message, is_direct)));
        }
        Ok(None)
    }
}

fn begin(consumer: &Consumer) -> (Reconciliation, Message) {
    let (node, clock) = (consumer.cluster.node, consumer.clock().forward());
    Reconciliation::begin(node, true, &consumer.revokes.ids(), clock, now())
}
