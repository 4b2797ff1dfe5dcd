//! Gossip by watchers: carries out the decisions of `celeriac_cluster::membership`.

use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Delivery, Error};
use celeriac_cluster::NodeId;
use celeriac_cluster::membership::message::{Beat, Key, Message, accept};
use celeriac_cluster::membership::{self, Action, Config, Input, MembershipError, Time};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;
use uuid::Uuid;

use super::handlers::{self, Handlers};
use super::outbox::{Outbox, Outcome, Outgoing};
use super::refusal::Refusal;
use super::subscriptions::{Received, Subscriptions};
use crate::cluster::exchange::{is_refused, publish};
use crate::cluster::mingle::greet;
use crate::connection::Mailbox;
use crate::consumer::{ClusterMailbox, Consumer, Election, Membership, random_node};
use crate::topology::roster_of;
use crate::wall::now;

/// How long the broker may take to accept the first message.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// The shortest wait in seconds.
const SHORTEST: f64 = 0.01;
/// The longest wait in seconds.
const LONGEST: f64 = 60.0;
/// The seconds between two warnings about ignored messages of one kind.
const WARNING_INTERVAL: f64 = 60.0;

/// The open mailbox on the cluster exchange.
pub(super) struct Open {
    subscriptions: Subscriptions,
    received: mpsc::Receiver<Received>,
    beat: Option<Beat>,
}

/// Opens the mailbox, unless mingle has opened it. In that case, the broker has accepted a message as well.
pub(super) async fn open(consumer: &Arc<Consumer>, streams: bool) -> Result<Result<Open, Refusal>, Error> {
    let (mailbox, beat) = match consumer.cluster.take_mailbox() {
        Some(ClusterMailbox { mailbox, beat }) => (mailbox, beat),
        None => match probe(consumer).await? {
            Ok(mailbox) => (mailbox, None),
            Err(refusal) => return Ok(Err(refusal)),
        },
    };
    let (subscriptions, received) = Subscriptions::new(consumer, mailbox, streams);
    let mut membership = consumer.cluster.membership();
    if !matches!(*membership, Some(Membership::Watch(_))) {
        let watch = membership::Membership::new(config(consumer), consumer.clock().clone(), time(consumer));
        *membership = Some(Membership::Watch(Box::new(watch)));
    }
    Ok(Ok(Open { subscriptions, received, beat }))
}

/// Opens a mailbox, and checks whether the broker accepts messages on the cluster exchange.
async fn probe(consumer: &Consumer) -> Result<Result<Mailbox, Refusal>, Error> {
    let mailbox =
        match consumer.cluster.open_mailbox(consumer.control_broker(), &consumer.settings.events).await {
            Err(error) if is_refused(&error) => return Ok(Err(Refusal::new("declared", error))),
            opened => opened?,
        };
    let exchange = consumer.settings.events.cluster();
    let nobody = random_node();
    let question = Message::Probe { node: nobody };
    // A blocked broker must not delay the start.
    match timeout(PROBE_TIMEOUT, publish(consumer, &exchange, Key::Node(nobody), &question, true)).await {
        Ok(Err(error)) if is_refused(&error) => {
            mailbox.close().await;
            return Ok(Err(Refusal::new("published to", error)));
        }
        Ok(published) => drop(published?),
        Err(_) => {}
    }
    Ok(Ok(mailbox))
}

fn config(consumer: &Consumer) -> Config {
    let settings = &consumer.settings;
    let heart = consumer.cluster.heart();
    Config {
        hostname: consumer.hostname().to_owned(),
        pid: crate::main_pid::get(),
        node: consumer.cluster.node(),
        incarnation: heart.incarnation(),
        heartbeat: settings.heartbeat.then(|| heart.interval()),
        watchers: settings.gossip_watchers,
        beat: settings.gossip_beat.as_secs_f64(),
        seed: Uuid::new_v4().as_u64_pair().1,
    }
}

fn time(consumer: &Consumer) -> Time {
    Time { steady: consumer.steady(), wall: now() }
}

/// Gossips until the step stops, or until the broker refuses it.
pub(super) async fn run(
    consumer: &Arc<Consumer>,
    handlers: &Arc<Handlers>,
    open: Open,
    elections: &mut mpsc::Receiver<Election>,
) -> Option<Refusal> {
    let Open { subscriptions, mut received, beat } = open;
    let (outbox, mut outcomes) = Outbox::open(consumer);
    let mut driver = Driver {
        consumer: consumer.clone(),
        handlers: handlers.clone(),
        subscriptions,
        outbox,
        warned: HashMap::new(),
        greeting: JoinSet::new(),
    };
    driver.handle(Input::Connected(beat.as_ref()));
    let refusal = loop {
        let wait = (driver.next_timeout() - consumer.steady()).clamp(SHORTEST, LONGEST);
        tokio::select! {
            // Received messages are handled before timeouts: the membership must not conclude anything from
            // their absence.
            biased;
            Some(outcome) = outcomes.recv() => match outcome {
                Outcome::Returned => driver.handle(Input::Returned),
                Outcome::Accepted => driver.handle(Input::Accepted),
                Outcome::Unblocked => driver.handle(Input::Unblocked),
                Outcome::Refused(refusal) => break refusal,
            },
            Some(received) = received.recv() => match received {
                Received::Refused(error) => break Refusal::new("read from", error),
                received => driver.receive(received),
            },
            election = elections.recv() => {
                let Some(Election { id, topic, action }) = election else {
                    driver.handle(Input::Leaving);
                    drop(outcomes);
                    driver.outbox.close().await;
                    return None;
                };
                driver.handle(Input::Election { id, topic, action });
            }
            () = tokio::time::sleep(Duration::from_secs_f64(wait)) => driver.handle(Input::Tick),
        }
    };
    consumer.cluster.set_receives_events(false);
    // The subscriptions must not wait for a reader.
    drop(received);
    driver.subscriptions.close().await;
    Some(refusal)
}

/// Carries out the actions of the membership.
struct Driver {
    consumer: Arc<Consumer>,
    handlers: Arc<Handlers>,
    subscriptions: Subscriptions,
    outbox: Outbox,
    /// The time of the last warning about ignored messages, by kind.
    warned: HashMap<Option<Discriminant<MembershipError>>, f64>,
    greeting: JoinSet<()>,
}

impl Driver {
    fn next_timeout(&self) -> f64 {
        match &*self.consumer.cluster.membership() {
            Some(Membership::Watch(watch)) => watch.next_timeout(),
            _ => f64::MAX,
        }
    }

    fn receive(&mut self, received: Received) {
        match received {
            Received::Open(number) if self.subscriptions.is_events(number) => {
                self.consumer.cluster.set_receives_events(true);
                self.handle(Input::Listening);
            }
            Received::Delivery(number, delivery) if self.subscriptions.is_events(number) => {
                for event in handlers::read_events(&self.consumer, &delivery) {
                    self.handle(Input::Event(&event));
                }
            }
            Received::Delivery(number, delivery) if self.subscriptions.has(number) => {
                self.on_delivery(&delivery);
            }
            Received::Open(_) | Received::Delivery(..) | Received::Refused(_) => {}
        }
    }

    fn on_delivery(&mut self, delivery: &Delivery) {
        if roster_of(&delivery.message.headers)
            .is_some_and(|(node, term, version)| !self.reads(node, term, version))
        {
            return self.consumer.traffic.received("snapshot");
        }
        let body = delivery.message.decode(&accept()).map_err(|error| error.to_string());
        match body.and_then(|body| Message::read(&body).map_err(|error| error.to_string())) {
            Ok(message) => {
                self.consumer.traffic.received(message.kind());
                self.handle(Input::Message(&message));
            }
            Err(error) => self.ignored(None, &error),
        }
    }

    /// Whether the roster in a message is of interest.
    fn reads(&self, node: NodeId, term: u64, version: u64) -> bool {
        match &*self.consumer.cluster.membership() {
            Some(Membership::Watch(watch)) => watch.needs_snapshot(node, term, version),
            _ => false,
        }
    }

    /// Handles an input, and carries out the resulting actions in order.
    fn handle(&mut self, input: Input<'_>) {
        let consumer = self.consumer.clone();
        let now = time(&consumer);
        let actions = match &mut *consumer.cluster.membership() {
            Some(Membership::Watch(watch)) => {
                let has_revokes =
                    matches!(input, Input::Message(Message::Revokes(_) | Message::Delta { .. }));
                consumer.revokes.look_at_ids(has_revokes, |revoked| watch.handle(input, revoked, now))
            }
            _ => Vec::new(),
        };
        for action in actions {
            self.carry_out(action);
        }
    }

    fn carry_out(&mut self, action: Action) {
        let consumer = &self.consumer;
        match action {
            Action::Joined(member) => self.handlers.joined(&member.hostname, || member.to_worker(now())),
            Action::Left(member) => self.handlers.left(&member.hostname, || member.to_worker(now())),
            Action::Lost(member) => self.handlers.lost(&member.hostname, || member.to_worker(now())),
            Action::Drifted(drift) => handlers::log_drift(&drift),
            Action::Twins(hostname) => {
                tracing::warn!(
                    "gossip: there are two workers named {hostname}, of which the newer one counts"
                );
            }
            Action::Crowded { limit } => {
                tracing::warn!("gossip: there are more than {limit} workers: further ones are not known");
            }
            Action::Follows { lead, term } if *lead == *consumer.hostname() => {
                tracing::info!("gossip: leading (term {term})");
            }
            Action::Follows { lead, term } => tracing::info!("gossip: following {lead} (term {term})"),
            Action::Listen(wanted) => self.subscriptions.change(wanted),
            Action::Greet => {
                if consumer.settings.mingle {
                    self.greeting.spawn(greet(consumer.clone()));
                }
            }
            Action::Send { key, message, mandatory } => {
                self.outbox.send(Outgoing::Message { key, message, mandatory });
            }
            Action::Publish { hostname, pid, clock, kind, fields } => {
                self.outbox.send(Outgoing::Event { hostname, pid, clock, kind, fields });
            }
            Action::Announce => self.outbox.send(Outgoing::Announce),
            Action::Elected { id, leader, run } => {
                handlers::elected(consumer, &self.handlers, &id, &leader, run)
            }
            Action::Expired(id) => handlers::log_expired(&id),
            Action::Ignored(error) => self.ignored(Some(&error), &error.to_string()),
        }
    }

    /// Counts an ignored message, and logs a warning for each kind from time to time. Messages that are out
    /// of date are normal while the leader changes.
    fn ignored(&mut self, kind: Option<&MembershipError>, error: &str) {
        self.consumer.counters.ignored_cluster.count();
        let now = self.consumer.steady();
        let warned = self.warned.get(&kind.map(discriminant));
        if matches!(kind, Some(MembershipError::Stale(_)))
            || warned.is_some_and(|warned| now - warned < WARNING_INTERVAL)
        {
            return tracing::debug!("gossip: ignored {error}");
        }
        self.warned.insert(kind.map(discriminant), now);
        tracing::warn!("gossip: ignored {error}");
    }
}
