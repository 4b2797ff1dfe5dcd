//! Finds a worker that tells a starting one the revoked ids, without greeting all workers.
//!
//! | asked | when |
//! |---|---|
//! | the leader | first |
//! | all watchers | if there is no leader, or it is silent |
//! | a few known members | after a reconnect, if there are no watchers, or they are silent in a large or busy cluster |
//! | a new leader | if its beat has arrived, and nobody else answers |
//!
//! To *greet* is to send Celery's `hello` to all workers, and a *beat* is the leader's heartbeat. The broker is *busy*
//! if it was slow to open this worker's queue, and that time is its *lag*.
//!
//! If nobody answers, the worker greets. N workers that do so cost N² deliveries, so in a large cluster a worker first
//! waits for a leader that may be overloaded. If there is no leader and the broker is busy, one worker greets first. It
//! then leads with what it has learned, and the others ask it.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::backoff::{Backoff, late_share};
use celeriac_cluster::NodeId;
use celeriac_cluster::membership::message::Key;
use tokio::time::Instant;

use super::talk::{Answer, Obstacle, PAGE_TIMEOUT, Reach, Talk};
use super::timeouts::{Occasion, TIMEOUT, Timeouts};
use crate::cluster::exchange::is_refused;
use crate::shared::Consumer;

/// The most members that are tried after a reconnect.
const PEERS: usize = 3;
/// The pause before a greeting on a busy broker is up to this multiple of its lag, and at most this long.
const LAGS: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_secs(10);
/// The number of starting workers that the random pause is designed to spread out.
const CROWD: usize = 1000;
/// In a cluster of this size, a worker waits for a silent leader even if the broker is not busy.
const LARGE: usize = 32;
/// The first and the longest wait before it asks that leader again, and the number of waits without a beat.
const RETRY: Duration = Duration::from_secs(16);
const LONGEST_RETRY: Duration = Duration::from_secs(60);
const SILENT_RETRIES: usize = 2;

pub(super) enum Found {
    Answer(Answer),
    /// Nobody has received the question, as far as the broker tells.
    Nobody,
    /// Somebody has, and has not answered.
    Silence,
    /// No known member has answered after a reconnect. All may be reconnecting, and gossip compares their revokes later.
    NoPeer,
    /// The broker refuses the cluster exchange.
    Refused,
    /// The broker accepts no messages.
    Blocked,
}

/// Asks for the revoked ids, and adds those of the answer.
///
/// Gossip uses the same mailbox later, because another one is expensive for a broker on which many workers start at once.
pub(super) async fn ask(consumer: &Arc<Consumer>, occasion: Occasion) -> Result<Found, Error> {
    let begun = Instant::now();
    let mailbox = match consumer.cluster.open_mailbox(consumer.control_broker()).await {
        Err(error) if is_refused(&error) => return Ok(Found::Refused),
        opened => opened?,
    };
    let timeouts = Timeouts { occasion, lag: begun.elapsed() };
    let mut talk = Talk::new(consumer, mailbox, timeouts);
    let found = match search(consumer, &mut talk, timeouts).await {
        Ok(found) => Ok(found),
        Err(Obstacle::Blocked) => Ok(Found::Blocked),
        Err(Obstacle::Refused) => Ok(Found::Refused),
        Err(Obstacle::Failed(error)) => Err(error),
    };
    match (&found, talk.into_mailbox()) {
        (Ok(Found::Refused) | Err(_), unused) => unused.mailbox.close().await,
        (Ok(_), mailbox) => consumer.cluster.keep_mailbox(Some(mailbox)),
    }
    found
}

/// Asks in the order of the table above. `talk.ask` returns whether the broker has reported a receiver.
async fn search(consumer: &Consumer, talk: &mut Talk<'_>, timeouts: Timeouts) -> Result<Found, Obstacle> {
    let (short, is_busy) = (timeouts.for_answer(), consumer.cluster.is_broker_busy());
    // A worker that has the question gets `PAGE_TIMEOUT` in all to answer, unless the broker was down (`Outage`).
    let long =
        if timeouts.occasion == Occasion::Outage { short } else { timeouts.stretch(PAGE_TIMEOUT - TIMEOUT) };
    if talk.ask(Key::Lead).await? {
        match talk.answer(short).await? {
            Some(answer) => return Ok(Found::Answer(answer)),
            // Some brokers report a receiver even for a message to nobody. `has_receiver` then ignores such reports.
            None => talk.test_receipts().await?,
        }
    }
    talk.ask(Key::Watchers).await?;
    if talk.reach() != Reach::Nobody {
        let timeout = if talk.has_receiver() { long } else { short };
        if let Some(answer) = talk.answer(timeout).await? {
            return Ok(Found::Answer(answer));
        }
    }
    // Neither the leader nor a watcher has answered. After a reconnect, the first member that still exists is asked.
    let peers = peers(consumer);
    let is_large = talk.cluster_size().max(peers.len() + 1) >= LARGE;
    if !peers.is_empty() && (is_busy || is_large || !talk.has_receiver()) {
        for peer in peers.into_iter().take(PEERS) {
            if talk.ask(Key::Node(peer)).await? {
                return Ok(talk.answer(short).await?.map_or(Found::NoPeer, Found::Answer));
            }
        }
        return Ok(Found::NoPeer);
    }
    // Many workers may be starting, of which only one should greet.
    if is_busy
        && timeouts.occasion != Occasion::Outage
        && let Some(answer) = wait_for_greeter(consumer, talk, timeouts).await?
    {
        return Ok(Found::Answer(answer));
    }
    if !talk.has_receiver() {
        return Ok(Found::Nobody);
    }
    // Somebody has the question, but is silent. A longer wait pays only in a large or busy cluster, where a greeting is
    // expensive. After an outage, the tasks have waited long enough.
    if timeouts.occasion == Occasion::Outage || (!is_busy && talk.cluster_size() < LARGE) {
        return Ok(Found::Silence);
    }
    Ok(wait_for_leader(talk, timeouts).await?.map_or(Found::Silence, Found::Answer))
}

/// Pauses for a random time, in which another starting worker may greet all and then lead. If none does, this one goes first.
async fn wait_for_greeter(
    consumer: &Consumer,
    talk: &mut Talk<'_>,
    timeouts: Timeouts,
) -> Result<Option<Answer>, Obstacle> {
    loop {
        // `late_share` is a random number in `0..1` that is seldom small, so few workers end their pause early.
        let pause = MAX_PAUSE.min(LAGS * timeouts.lag).mul_f64(late_share(CROWD));
        if let Some(answer) = talk.answer(pause).await? {
            return Ok(Some(answer));
        }
        // If another worker has announced its greeting, but has not become the leader, this one pauses again.
        if !talk.take_greeter() {
            break;
        }
    }
    // A worker without heartbeats never leads.
    if consumer.settings.heartbeat && !talk.has_receiver() {
        talk.announce_greeting().await?;
    }
    Ok(None)
}

/// Waits for a leader that has received the question, for as long as it sends beats.
async fn wait_for_leader(talk: &mut Talk<'_>, timeouts: Timeouts) -> Result<Option<Answer>, Obstacle> {
    tracing::info!("mingle: waiting for the revoked tasks of a busy leader");
    talk.set_overdue(); // from now on, each new leader gets the question at once
    // The size is 0 before the first beat. Then only the broker's lag suggests that the leader is alive.
    let first = if talk.cluster_size() > 0 { RETRY } else { RETRY.min(LAGS * timeouts.lag) };
    let (mut pauses, mut silent) = (Backoff::new(first, LONGEST_RETRY), 0);
    loop {
        let answer = talk.answer(pauses.pause()).await?;
        silent = if talk.take_beat() { 0 } else { silent + 1 };
        if answer.is_some() || silent == SILENT_RETRIES || !talk.ask(talk.leader_key()).await? {
            return Ok(answer);
        }
    }
}

/// The members that this worker knows from before its reconnect. The order starts at its own id, so that workers ask
/// different members.
fn peers(consumer: &Consumer) -> Vec<NodeId> {
    let own = consumer.cluster.node;
    let mut peers = consumer.cluster.peers();
    peers.sort_unstable_by_key(|peer| peer.0.wrapping_sub(own.0));
    peers
}
