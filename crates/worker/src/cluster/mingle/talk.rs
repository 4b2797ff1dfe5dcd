//! A starting worker asks for the cluster's revoked ids, and waits for the answer. `watchers.rs` decides whom it asks.
//!
//! | term | meaning |
//! |---|---|
//! | question | a message with digests of this worker's revoked ids |
//! | page | one message of an answer, with ids for which the digests differ |
//! | beat | the leader's heartbeat. A broadcast one only names the leader; a direct one confirms a question. |
//! | receipt | the broker's report that a message has a receiver. Some brokers always give one. |
//! | greeter | another starting worker that has found no leader. It asks all workers, and then leads. |
//!
//! [`Reach`] says whether a question has arrived, and [`Phase`] whom this worker waits for. The evidence grows from
//! `Nobody` (no receipt) by `Unknown` (receipts prove nothing) and `Reported` (a receipt) to `Proven` (a reply).

mod channel;
mod states;

use std::collections::HashSet;
use std::time::Duration;

use celeriac_cluster::NodeId;
use celeriac_cluster::membership::limits::MAX_MEMBERS;
use celeriac_cluster::membership::message::{Beat, Key, Message, Revokes};
use celeriac_cluster::membership::revocations::Reconciliation;
use celeriac_protocol::Revoked;
use tokio::time::Instant;

use self::channel::Channel;
pub(super) use self::channel::Obstacle;
use self::channel::Received::{Broadcast, Direct};
use self::states::Phase;
pub(super) use self::states::Reach;
use super::timeouts::Timeouts;
use crate::base::wall::now;
use crate::broker::connection::Mailbox;
use crate::shared::{ClusterMailbox, Consumer};

/// How long a worker that has the question may take for its next page.
pub(super) const PAGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a greeter may take to become the leader.
const GREETER_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Answer {
    /// Whether there are workers that do not share their revoked ids with the worker that has answered.
    pub(super) strangers: bool,
    /// The revoked ids that this worker has, and the answering worker has lacked.
    pub(super) news: Revoked,
}

pub(super) struct Talk<'a> {
    consumer: &'a Consumer,
    channel: Channel<'a>,
    timeouts: Timeouts,
    reconciliation: Reconciliation,
    reach: Reach,
    /// The leader's last beat.
    leader: Option<Beat>,
    phase: Phase,
    /// The leaders that have got the question, so that their further beats cause no other.
    asked_leaders: HashSet<NodeId>,
}

impl<'a> Talk<'a> {
    pub(super) fn new(consumer: &'a Consumer, mailbox: Mailbox, timeouts: Timeouts) -> Self {
        Talk {
            consumer,
            channel: Channel::new(consumer, mailbox, timeouts),
            timeouts,
            reconciliation: begin(consumer).0,
            reach: Reach::Nobody,
            leader: None,
            phase: Phase::Searching,
            asked_leaders: HashSet::new(),
        }
    }

    pub(super) fn into_mailbox(self) -> ClusterMailbox {
        ClusterMailbox { mailbox: self.channel.into_mailbox(), beat: self.leader }
    }

    pub(super) fn reach(&self) -> Reach {
        self.reach
    }

    /// Whether a worker has received any question.
    pub(super) fn has_receiver(&self) -> bool {
        self.reach >= Reach::Reported
    }

    /// The routing key for the leader. Its own is preferred, because a new leader does not listen to `Key::Lead` yet.
    pub(super) fn leader_key(&self) -> Key {
        self.leader.as_ref().map_or(Key::Lead, |beat| Key::Node(beat.node))
    }

    /// The number of members, or 0 before the first beat.
    pub(super) fn cluster_size(&self) -> usize {
        self.leader.as_ref().map_or(0, |beat| beat.size)
    }

    /// Sends the question. Returns whether it has got a receipt.
    pub(super) async fn ask(&mut self, key: Key) -> Result<bool, Obstacle> {
        let has_receipt = self.channel.send(key, &begin(self.consumer).1).await?;
        // A beat shows that somebody is there, even if receipts prove nothing.
        if has_receipt && (self.reach != Reach::Unknown || self.leader.is_some()) {
            self.reach = self.reach.max(Reach::Reported);
        }
        Ok(has_receipt)
    }

    /// If no worker has been heard, tests whether the broker gives a receipt even for a message to nobody.
    pub(super) async fn test_receipts(&mut self) -> Result<(), Obstacle> {
        let node = self.consumer.cluster.node;
        let has_heard_anyone = self.leader.is_some() || self.reach == Reach::Proven;
        if !has_heard_anyone && self.channel.send(Key::Node(node.nobody()), &Message::Probe { node }).await? {
            self.reach = Reach::Unknown;
        }
        Ok(())
    }

    /// Tells the other starting workers that this one is a greeter. `Key::Change` reaches all workers.
    pub(super) async fn announce_greeting(&mut self) -> Result<(), Obstacle> {
        self.channel.send(Key::Change, &Message::Probe { node: self.consumer.cluster.node }).await.map(drop)
    }

    /// Waits for a complete answer. Each sign that one is coming replaces `timeout` by a new one.
    pub(super) async fn answer(&mut self, timeout: Duration) -> Result<Option<Answer>, Obstacle> {
        let mut deadline = Instant::now() + timeout;
        loop {
            let new_timeout = match self.channel.receive(deadline).await? {
                Some(Direct(Message::Revokes(page))) => match self.on_page(&page).await {
                    Some(answer) => return Ok(Some(answer)),
                    None => Some(PAGE_TIMEOUT),
                },
                Some(Direct(Message::Beat(beat))) => {
                    self.on_confirmation(beat);
                    Some(PAGE_TIMEOUT)
                }
                Some(Broadcast(Message::Beat(beat))) => self.on_beat(beat).await?.then_some(PAGE_TIMEOUT),
                // A probe is the announcement of a greeter. It matters only while nobody has the question.
                Some(Direct(Message::Probe { .. }) | Broadcast(Message::Probe { .. }))
                    if !self.has_receiver() =>
                {
                    self.phase = Phase::BehindGreeter;
                    Some(GREETER_TIMEOUT)
                }
                Some(_) => None,
                None if self.ask_new_leader().await? => Some(PAGE_TIMEOUT),
                None => return Ok(None),
            };
            if let Some(timeout) = new_timeout {
                // `stretch` adds the time that the broker took to open the queue, so a slow broker gets longer.
                let next = Instant::now() + self.timeouts.stretch(timeout);
                // The caller asks an overdue leader again at the deadline, so its backoff must not shrink.
                deadline = if self.phase.is_overdue() { deadline.max(next) } else { next };
            }
        }
    }

    /// Notes that the usual time for an answer has ended. Each new leader then gets the question at once.
    pub(super) fn set_overdue(&mut self) {
        self.phase = Phase::LeaderSilent;
    }

    /// Whether an overdue leader has sent a beat since the last call.
    pub(super) fn take_beat(&mut self) -> bool {
        self.step(Phase::LeaderBusy, Phase::LeaderSilent)
    }

    /// Whether a greeter has announced itself since the last call.
    pub(super) fn take_greeter(&mut self) -> bool {
        self.step(Phase::BehindGreeter, Phase::Searching)
    }

    /// Changes the phase from `from` to `to`. Returns whether the worker was in `from`, and still has time to wait.
    fn step(&mut self, from: Phase, to: Phase) -> bool {
        if self.phase != from {
            return false;
        }
        self.phase = to;
        self.channel.has_time_left()
    }

    /// Adds the ids of a page. After the last one, it sends the leader the ids that the leader lacks.
    async fn on_page(&mut self, page: &Revokes) -> Option<Answer> {
        let consumer = self.consumer;
        self.reach = Reach::Proven;
        consumer.clock().adjust(page.clock);
        let deltas = consumer.revokes.change_ids(|ids| self.reconciliation.on_page(page, ids, now()))?;
        let (mut news, mut can_send) = (Revoked::default(), true);
        for delta in &deltas {
            if let Message::Delta { ids } = delta {
                ids.iter().for_each(|(id, _)| _ = news.add(id, now()));
            }
            // After a failure, the leader notices the difference by the digests of later questions.
            can_send = can_send && self.channel.send(self.leader_key(), delta).await.is_ok();
        }
        Some(Answer { strangers: page.strangers, news })
    }

    /// Handles a direct beat, by which a leader confirms that it has the question.
    fn on_confirmation(&mut self, beat: Beat) {
        if self.asked_leaders.len() < MAX_MEMBERS {
            self.asked_leaders.insert(beat.node);
        }
        self.reach = Reach::Proven;
        self.leader = Some(beat);
        self.phase = self.phase.after_beat();
    }

    /// Handles a broadcast beat. Returns whether its sender has got a new question.
    async fn on_beat(&mut self, beat: Beat) -> Result<bool, Obstacle> {
        self.leader = Some(beat);
        self.phase = self.phase.after_beat();
        // An earlier question may have reached this leader, so it gets the usual time first.
        if self.has_receiver() && !self.phase.is_overdue() {
            return Ok(false);
        }
        self.ask_new_leader().await
    }

    /// Asks the sender of the last beat, unless it has the question. Returns whether a new one has got a receipt.
    async fn ask_new_leader(&mut self) -> Result<bool, Obstacle> {
        match self.leader.as_ref().map(|beat| beat.node) {
            Some(node) if self.channel.has_time_left() && self.asked_leaders.insert(node) => {
                self.ask(Key::Node(node)).await
            }
            _ => Ok(false),
        }
    }
}

/// Begins a comparison. Its message is the question, with the digests of the ids that this worker has now.
fn begin(consumer: &Consumer) -> (Reconciliation, Message) {
    let (node, clock) = (consumer.cluster.node, consumer.clock().forward());
    Reconciliation::begin(node, /* starts */ true, &consumer.revokes.ids(), clock, now())
}
