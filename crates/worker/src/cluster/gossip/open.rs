//! Prepares gossip by watchers: opens this worker's *mailbox*, its queue on the exchange for messages between
//! celeriac's workers, and checks that it may use this exchange.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_cluster::membership::message::{Beat, Key, Message};
use celeriac_cluster::membership::{self, Config, Time};
use tokio::sync::mpsc;
use uuid::Uuid;

use super::refusal::Refusal;
use super::subscriptions::{Received, Subscriptions};
use crate::base::wall::now;
use crate::broker::connection::Mailbox;
use crate::cluster::exchange::{is_refused, publish};
use crate::shared::{ClusterMailbox, Consumer, Membership, random_node};

/// How long the broker may take to accept the first message. After that, the exchange counts as usable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Open {
    pub(super) subscriptions: Subscriptions,
    pub(super) received: mpsc::Receiver<Received>,
    /// The leader's last heartbeat, if mingle has received one.
    pub(super) beat: Option<Beat>,
}

/// Opens and tests the mailbox, unless mingle has done both, and creates the state machine of the membership. After a
/// [`Refusal`], the caller falls back to classic gossip. With `streams`, a watcher reads heartbeats from a stream.
pub(super) async fn open(consumer: &Arc<Consumer>, streams: bool) -> Result<Result<Open, Refusal>, Error> {
    let (mailbox, beat) = match consumer.cluster.take_mailbox() {
        Some(ClusterMailbox { mailbox, beat }) => (mailbox, beat),
        None => match probe(consumer).await? {
            Ok(mailbox) => (mailbox, None),
            Err(refusal) => return Ok(Err(refusal)),
        },
    };
    if let Err(error) = read_own_message(consumer).await {
        mailbox.close().await;
        return Ok(Err(Refusal::new("used, since this worker refuses its own messages", error)));
    }
    let (subscriptions, received) = Subscriptions::new(consumer, mailbox, streams);
    let mut membership = consumer.cluster.membership();
    if !matches!(*membership, Some(Membership::Watch(_))) {
        let watch = membership::Membership::new(config(consumer), consumer.clock().clone(), time(consumer));
        *membership = Some(Membership::Watch(Box::new(watch)));
    }
    if let Some(Membership::Watch(watch)) = &mut *membership {
        // If the broker is not busy, few workers are starting, so this one may lead at once if there is no leader.
        watch.set_quiet_start(!consumer.cluster.is_broker_busy());
    }
    Ok(Ok(Open { subscriptions, received, beat }))
}

/// Checks that this worker can decode its own messages. One whose certificate is missing from its certificate store can
/// sign messages, but cannot verify them.
async fn read_own_message(consumer: &Consumer) -> Result<Message, String> {
    let exchange = &consumer.cluster.exchange;
    exchange.decode(&exchange.encode(&Message::Probe { node: consumer.cluster.node }).await?).await
}

/// Opens a mailbox, and tests the cluster exchange by a message to a random id, which no worker receives.
/// The text of a [`Refusal`] completes the log line "the exchange cannot be …".
async fn probe(consumer: &Consumer) -> Result<Result<Mailbox, Refusal>, Error> {
    let mailbox = match consumer.cluster.open_mailbox(consumer.control_broker()).await {
        Err(error) if is_refused(&error) => return Ok(Err(Refusal::new("declared", error))),
        opened => opened?,
    };
    let nobody = random_node();
    let question = Message::Probe { node: nobody };
    // A blocked broker must not delay the start.
    let publishing = publish(consumer, Key::Node(nobody), &question, /* mandatory */ true);
    match consumer.producer.control_publisher().within(PROBE_TIMEOUT, publishing).await {
        Some(Err(error)) if is_refused(&error) => {
            mailbox.close().await;
            return Ok(Err(Refusal::new("published to", error)));
        }
        Some(published) => drop(published?),
        None => {}
    }
    Ok(Ok(mailbox))
}

fn config(consumer: &Consumer) -> Config {
    let settings = &consumer.settings;
    let heart = consumer.cluster.heart();
    Config {
        hostname: consumer.hostname().to_owned(),
        pid: crate::base::main_pid::get(),
        node: consumer.cluster.node,
        incarnation: heart.incarnation(),
        heartbeat: settings.heartbeat.then(|| heart.interval()),
        watchers: settings.gossip_watchers,
        beat: settings.gossip_beat.as_secs_f64(),
        seed: Uuid::new_v4().as_u64_pair().1,
    }
}

pub(super) fn time(consumer: &Consumer) -> Time {
    Time { steady: consumer.steady(), wall: now() }
}
