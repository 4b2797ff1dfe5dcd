//! Classic gossip, like Celery's: every worker receives the events of all others.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_cluster::gossip::{Action, Config, Gossip as Classic, Input};
use tokio::sync::mpsc;
use uuid::Uuid;

use super::handlers::{self, Handlers};
use crate::base::wall::now;
use crate::broker::connection::Mailbox;
use crate::shared::{Consumer, Election, Membership};

/// How long it may take to send an event.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest and the longest sleep between two ticks, in seconds. The longest is short because the wall clock may be
/// set.
const WAIT: (f64, f64) = (0.01, 5.0);

/// Subscribes to the events of all workers.
pub(super) async fn open(consumer: &Arc<Consumer>) -> Result<Mailbox, Error> {
    let settings = &consumer.settings;
    let config = Config {
        interval: settings.gossip_interval.as_secs_f64(),
        heartbeat_interval: settings.gossip_heartbeat_interval.as_secs_f64(),
        ..Config::new(consumer.hostname(), crate::base::main_pid::get())
    };
    let mut topology = settings.events.listener(&Uuid::new_v4().to_string(), "worker.#");
    // Events that were not fetched before the next heartbeat are out of date.
    topology.queues[0].message_ttl = Some(Duration::from_secs_f64(config.heartbeat_interval));
    let mailbox = consumer.control_broker().listen(&topology).await?;
    consumer.cluster.set_receives_events(true);
    match &mut *consumer.cluster.membership() {
        Some(Membership::Classic(classic)) => classic.resume(now()),
        membership => {
            let classic = Classic::new(config, consumer.clock().clone(), now());
            *membership = Some(Membership::Classic(Box::new(classic)));
        }
    }
    Ok(mailbox)
}

/// Handles events and elections until the connection is lost or the step stops.
pub(super) async fn run(
    consumer: Arc<Consumer>,
    handlers: Arc<Handlers>,
    mut mailbox: Mailbox,
    mut elections: mpsc::Receiver<Election>,
) {
    loop {
        let due = with_classic(&consumer, |classic| classic.next_timeout()).flatten().unwrap_or(f64::MAX);
        let wait = Duration::from_secs_f64((due - now()).clamp(WAIT.0, WAIT.1));
        tokio::select! {
            delivery = mailbox.recv() => {
                let Some(delivery) = delivery else { return };
                for event in handlers::read_events(&consumer, &delivery).await {
                    let input = Input::Event { routing_key: &delivery.routing_key, event: &event };
                    handle(&consumer, &handlers, input).await;
                }
                if mailbox.done(delivery.tag).await.is_err() {
                    return;
                }
            }
            election = elections.recv() => {
                let Some(Election { id, topic, action }) = election else { return };
                handle(&consumer, &handlers, Input::Election { id, topic, action }).await;
            }
            () = tokio::time::sleep(wait) => handle(&consumer, &handlers, Input::Tick).await,
        }
    }
}

fn with_classic<T>(consumer: &Consumer, act: impl FnOnce(&mut Classic) -> T) -> Option<T> {
    match &mut *consumer.cluster.membership() {
        Some(Membership::Classic(classic)) => Some(act(classic)),
        _ => None,
    }
}

/// Passes an input to the state machine, and carries out its actions in order, which elections rely on.
async fn handle(consumer: &Arc<Consumer>, handlers: &Arc<Handlers>, input: Input<'_>) {
    let actions = with_classic(consumer, |classic| classic.handle(input, now()));
    for action in actions.into_iter().flatten() {
        carry_out(consumer, handlers, action).await;
    }
}

async fn carry_out(consumer: &Arc<Consumer>, handlers: &Arc<Handlers>, action: Action) {
    match action {
        Action::Joined(member) => handlers.joined(&member.hostname, || (*member).clone()),
        Action::Left(member) => handlers.left(consumer, &member.hostname, || (*member).clone()),
        Action::Lost(member) => handlers.lost(consumer, &member.hostname, || (*member).clone()),
        Action::Drifted(drift) => handlers::log_drift(&drift),
        Action::Crowded { limit } => {
            tracing::warn!(
                "there are more than {limit} workers; forgetting those that have been silent the longest"
            );
        }
        Action::Publish { kind, fields } => {
            match tokio::time::timeout(TIMEOUT, consumer.events().publish(kind, fields)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => tracing::warn!("cannot send {kind}: {error}"),
                Err(_) => tracing::warn!("cannot send {kind} within {TIMEOUT:?}"),
            }
        }
        Action::Elected { id, leader, run } => handlers::elected(consumer, handlers, &id, &leader, run),
        Action::Expired(id) => handlers::log_expired(&id),
        Action::Refused(error) => {
            consumer.counters.invalid_events.count();
            tracing::error!("{error}");
        }
    }
}
