//! Gossip by watchers: feeds the state machine `celeriac_cluster::membership`, and carries out its decisions.
//!
//! The *roster* is the leader's list of all workers, and a *beat* is the leader's heartbeat. Each new leader has a
//! higher *term*, and term 0 means that no leader is known. A *probe* is a message that looks for the leader.

use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Delivery;
use celeriac_cluster::membership::message::{Compare, Key, Message};
use celeriac_cluster::membership::{Action, Input, Membership as Watch, MembershipError};
use celeriac_protocol::Event;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::answers::Answers;
use super::handlers::{self, Handlers};
use super::open::{Open, time};
use super::outbox::{Outbox, Outgoing};
use super::refusal::Refusal;
use super::separate;
use super::subscriptions::{Received, Subscriptions};
use crate::base::wall::now;
use crate::broker::topology::roster_of;
use crate::cluster::load::{self, Loads};
use crate::cluster::mingle::greet;
use crate::shared::{Consumer, Election, Membership};

/// The shortest and the longest sleep between two ticks, in seconds.
const SHORTEST: f64 = 0.01;
const LONGEST: f64 = 60.0;
/// The seconds between two warnings about ignored messages of one kind.
const WARNING_INTERVAL: f64 = 60.0;
/// If a worker receives a message that it cannot decode, and still has no leader after so many seconds, it falls back
/// to classic gossip. Such messages come from a leader that signs with another key.
const UNREADABLE_TIMEOUT: f64 = 15.0;

/// Gossips until the step stops, or until the broker refuses it. `started` is dropped when this worker knows
/// that there is a leader, or listens to the members itself, or has to wait for its turn.
pub(super) async fn run(
    consumer: &Arc<Consumer>,
    handlers: &Arc<Handlers>,
    open: Open,
    elections: &mut mpsc::Receiver<Election>,
    started: oneshot::Sender<()>,
) -> Option<Refusal> {
    let Open { subscriptions, mut received, beat } = open;
    let (outbox, mut outcomes) = Outbox::open(consumer);
    let mut driver = Driver {
        consumer: consumer.clone(),
        handlers: handlers.clone(),
        subscriptions,
        outbox,
        answers: Answers::new(consumer.clone()),
        warned: HashMap::new(),
        greeting: JoinSet::new(),
        loads: Loads::default(),
        unreadable: None,
    };
    let (mut started, mut is_probe_answered) = (Some(started), false);
    driver.handle(Input::Connected(beat.as_ref()));
    let refusal = loop {
        if started.is_some() && driver.has_started(is_probe_answered) {
            started = None;
        }
        if let Some(refusal) = driver.gives_up() {
            break refusal;
        }
        let due = consumer.cluster.with_watch(|watch| watch.next_timeout()).unwrap_or(f64::MAX);
        let wait = (due - consumer.steady()).clamp(SHORTEST, LONGEST);
        tokio::select! {
            // Received messages are handled before timeouts: the membership must not conclude anything from
            // their absence.
            biased;
            Some(outcome) = outcomes.recv() => {
                is_probe_answered = true;
                match outcome {
                    Ok(input) => driver.handle(input),
                    Err(refusal) => break refusal,
                }
            }
            Some(received) = received.recv() => match received {
                Received::Refused(error) => break Refusal::new("read from", error),
                received => driver.receive(received).await,
            },
            election = elections.recv() => {
                // The step closes this channel when it stops.
                let Some(Election { id, topic, action }) = election else {
                    driver.handle(Input::Leaving);
                    drop(outcomes);
                    driver.outbox.close().await;
                    return None;
                };
                // A worker with another serializer gossips on a separate exchange, and must tell the others too.
                if let Some(candidacy) = separate::candidacy(consumer, &id, &topic) {
                    driver.outbox.send(candidacy);
                }
                driver.handle(Input::Election { id, topic, action });
            }
            compare = driver.answers.next() => driver.handle(Input::Message(&Message::Compare(compare))),
            () = tokio::time::sleep(Duration::from_secs_f64(wait)) => driver.handle(Input::Tick),
        }
    };
    consumer.cluster.set_receives_events(false);
    // Otherwise a subscription could block on the full channel, and never close.
    drop(received);
    driver.subscriptions.close().await;
    Some(refusal)
}

struct Driver {
    consumer: Arc<Consumer>,
    handlers: Arc<Handlers>,
    subscriptions: Subscriptions,
    outbox: Outbox,
    /// Queues other workers' requests to compare revoked ids, and sends the answers page by page.
    answers: Answers,
    /// The time of the last warning about ignored messages, by kind.
    warned: HashMap<Option<Discriminant<MembershipError>>, f64>,
    /// The tasks that ask all workers for their revoked ids with Celery's `hello`.
    greeting: JoinSet<()>,
    /// The last heartbeat of each member, for workers that ask for the cluster's load.
    loads: Loads,
    /// The first message that could not be decoded: when it came, and the reason.
    unreadable: Option<(f64, String)>,
}

impl Driver {
    /// Whether the worker's start may go on: a leader needs the members' events, and any other worker needs a leader or
    /// the broker's answer to its probe.
    fn has_started(&self, is_probe_answered: bool) -> bool {
        match self.consumer.cluster.standing() {
            Some(status) if status.leads => self.consumer.cluster.receives_events(),
            Some(status) => is_probe_answered || status.term > 0,
            None => true,
        }
    }

    /// The reason to fall back to classic gossip, once [`UNREADABLE_TIMEOUT`] has passed without a leader.
    fn gives_up(&mut self) -> Option<Refusal> {
        let now = self.consumer.steady();
        let (_, error) = self.unreadable.take_if(|(since, _)| now - *since > UNREADABLE_TIMEOUT)?;
        let has_no_leader = self.consumer.cluster.with_watch(|watch| watch.status().term == 0)?;
        has_no_leader
            .then(|| Refusal::new("used, since this worker refuses the messages of its leader", error))
    }

    /// `number` identifies a subscription. What a closed one has still delivered is dropped.
    async fn receive(&mut self, received: Received) {
        match received {
            Received::Open(number) if self.subscriptions.is_events(number) => {
                self.consumer.cluster.set_receives_events(true);
                self.handle(Input::Listening);
            }
            Received::Delivery(number, delivery) if self.subscriptions.is_events(number) => {
                for event in handlers::read_events(&self.consumer, &delivery).await {
                    self.on_event(event);
                }
            }
            Received::Delivery(number, delivery) if self.subscriptions.has(number) => {
                self.on_delivery(&delivery).await;
            }
            Received::Open(_) | Received::Delivery(..) | Received::Refused(_) => {}
        }
    }

    /// Ignores a candidacy that is meant for another cluster exchange (`separate.rs`). A heartbeat keeps its `node`,
    /// the sender's address, only if the sender is on this worker's exchange.
    fn on_event(&mut self, mut event: Event) {
        if separate::is_own_candidacy(&self.consumer, &event) {
            return;
        }
        self.consumer.cluster.exchange.reveal_node(&mut event.fields);
        self.handle(Input::Event(&event));
        let is_heartbeat = matches!(&*event.kind, "worker-online" | "worker-heartbeat");
        let is_member = |watch: &Watch| watch.roster().member(&event.hostname).is_some();
        if is_heartbeat && self.consumer.cluster.with_watch(is_member) == Some(true) {
            self.loads.record(&event);
        }
    }

    async fn on_delivery(&mut self, delivery: &Delivery) {
        let consumer = self.consumer.clone();
        // A large roster that is no news is only counted, and not decoded.
        if let Some((node, term, version)) = roster_of(&delivery.message.headers)
            && consumer.cluster.with_watch(|watch| watch.needs_snapshot(node, term, version)) != Some(true)
        {
            return consumer.traffic.received("snapshot");
        }
        let body = match consumer.cluster.exchange.decode_value(&delivery.message).await {
            Ok(body) => body,
            Err(error) => {
                self.ignored(None, &error);
                self.unreadable.get_or_insert((consumer.steady(), error));
                return;
            }
        };
        if let Some(node) = load::asker(&body) {
            consumer.traffic.received(load::QUESTION);
            return self.outbox.send(Outgoing::Load(node, self.loads.answer()));
        }
        if load::is_answer(&body) {
            consumer.traffic.received(load::ANSWER);
            return consumer.cluster.on_load(body);
        }
        match Message::read(&body) {
            Ok(message) => {
                consumer.traffic.received(message.kind());
                match message {
                    Message::Compare(compare) => self.on_compare(compare),
                    message => self.handle(Input::Message(&message)),
                }
            }
            Err(error) => self.ignored(None, &error.to_string()),
        }
    }

    /// Queues a request to compare revoked ids. The leader first treats that of a starting worker as a probe, which it
    /// answers with a beat. That worker then knows who leads, and asks no watcher.
    fn on_compare(&mut self, compare: Compare) {
        if compare.starts && self.consumer.cluster.standing().is_some_and(|status| status.leads) {
            self.handle(Input::Message(&Message::Probe { node: compare.node }));
        }
        self.answers.add(compare);
    }

    /// Handles an input, and carries out the resulting actions in order.
    fn handle(&mut self, input: Input<'_>) {
        let consumer = self.consumer.clone();
        let now = time(&consumer);
        let actions = match &mut *consumer.cluster.membership() {
            Some(Membership::Watch(watch)) => {
                // `look_at_ids` lends the revoked ids. It notices a change by their number, unless it is told of one.
                let may_change_revokes =
                    matches!(input, Input::Message(Message::Revokes(_) | Message::Delta { .. }));
                consumer.revokes.look_at_ids(may_change_revokes, |revoked| watch.handle(input, revoked, now))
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
            Action::Left(member) => {
                self.loads.forget(&member.hostname);
                self.handlers.left(&self.consumer, &member.hostname, || member.to_worker(now()));
            }
            Action::Lost(member) => {
                self.loads.forget(&member.hostname);
                self.handlers.lost(&self.consumer, &member.hostname, || member.to_worker(now()));
            }
            Action::Drifted(drift) => handlers::log_drift(&drift),
            Action::Twins(hostname) => {
                tracing::warn!(
                    "gossip: there are two workers named {hostname}; only the newer one counts. Give each \
                     a unique name with -n"
                );
            }
            Action::Crowded { limit } => {
                tracing::warn!(
                    "gossip: there are more than {limit} workers; additional ones are not tracked"
                );
            }
            Action::Follows { lead, term } if *lead == *consumer.hostname() => {
                tracing::info!("gossip: leading (term {term})");
            }
            Action::Follows { lead, term } => tracing::info!("gossip: following {lead} (term {term})"),
            Action::Listen(wanted) => {
                if !wanted.events {
                    self.loads = Loads::default();
                }
                self.subscriptions.change(wanted);
            }
            Action::Greet if consumer.settings.mingle => _ = self.greeting.spawn(greet(consumer.clone())),
            Action::Greet => {}
            Action::Send { key, message, mandatory } => match (key, &*message) {
                (Key::Node(asker), Message::Revokes(page)) => {
                    self.answers.send(asker, message.clone(), page.last);
                }
                _ => self.outbox.send(Outgoing::Message { key, message, mandatory }),
            },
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
