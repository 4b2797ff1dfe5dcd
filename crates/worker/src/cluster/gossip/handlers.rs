//! What both modes of gossip do with their results: log them, call the handlers of the program, and run the
//! actions of won elections.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use celeriac_broker::Delivery;
use celeriac_cluster::state::{Drift, Worker as Member};
use celeriac_protocol::{Event, Signature, Value};
use uuid::Uuid;

use crate::publish::Call;
use crate::shared::Consumer;

/// After so many invalid events, one that cannot be decoded is logged only when the count is a power of two.
const LOGGED_EVENTS: u64 = 32;

type NodeHandler = Box<dyn Fn(&Member) + Send + Sync>;
type ElectedHandler = Box<dyn Fn(&Arc<Consumer>, Value) + Send + Sync>;
type AnyElectedHandler = Box<dyn Fn(&str, Value) + Send + Sync>;

/// The handlers of a program (`Gossip.on` and `election_handlers`).
#[derive(Default)]
pub(crate) struct Handlers {
    pub(crate) node_join: Vec<NodeHandler>,
    pub(crate) node_leave: Vec<NodeHandler>,
    pub(crate) node_lost: Vec<NodeHandler>,
    /// By the topic of the election.
    pub(crate) elected: HashMap<String, ElectedHandler>,
    /// The handler for all topics that `elected` lacks. It also replaces the built-in handling of the topic `task`.
    pub(crate) any_elected: Option<AnyElectedHandler>,
}

// A thousand workers may join at once, so the details of a member are only created if there is a handler.
impl Handlers {
    pub(super) fn joined(&self, hostname: &str, member: impl FnOnce() -> Member) {
        tracing::debug!("{hostname} joined the party");
        call(&self.node_join, hostname, member);
    }

    pub(super) fn left(&self, consumer: &Consumer, hostname: &str, member: impl FnOnce() -> Member) {
        tracing::debug!("{hostname} left");
        // The worker that has left may have been the judge, so recovery checks whether a new one is needed.
        consumer.recovery.iter().for_each(|log| log.has_left.notify_one());
        call(&self.node_leave, hostname, member);
    }

    pub(super) fn lost(&self, consumer: &Consumer, hostname: &str, member: impl FnOnce() -> Member) {
        tracing::info!("missed heartbeat from {hostname}");
        consumer.recovery.iter().for_each(|log| log.note_loss()); // this one may have been the judge too
        call(&self.node_lost, hostname, member);
    }
}

/// Reads the events of a message. Invalid ones are counted.
pub(super) async fn read_events(consumer: &Consumer, delivery: &Delivery) -> Vec<Event> {
    let routing_key = &delivery.routing_key;
    // A Redis without patterns sends the events of tasks too.
    if routing_key.starts_with("task.") {
        return Vec::new();
    }
    let body = match consumer.events().format.decode(&delivery.message).await {
        Ok(body) => body,
        Err(error) => {
            consumer.counters.invalid_events.count();
            // A worker with another serializer sends such an event with each heartbeat.
            let count = consumer.counters.invalid_events.value();
            if count <= LOGGED_EVENTS || count.is_power_of_two() {
                tracing::error!("cannot decode an event ({routing_key}): {error}");
            }
            return Vec::new();
        }
    };
    let (mut events, mut wrong) = (Vec::new(), None);
    for event in Event::read_all(body) {
        match event {
            Ok(event) => {
                consumer.traffic.received_event(&event.kind);
                events.push(event);
            }
            Err(error) => {
                consumer.counters.invalid_events.count();
                wrong.get_or_insert(error);
            }
        }
    }
    // One line for each message, however many events are invalid.
    if let Some(error) = wrong {
        tracing::error!("ignoring an invalid event ({routing_key}): {error}");
    }
    events
}

pub(super) fn log_drift(drift: &Drift) {
    tracing::warn!(
        "Substantial drift from {} may mean clocks are out of sync.  Current drift is {:.0} seconds.",
        drift.hostname,
        drift.seconds()
    );
}

/// Handles a decided election. If this worker has won it, its action runs in the background.
pub(super) fn elected(
    consumer: &Arc<Consumer>,
    handlers: &Arc<Handlers>,
    id: &str,
    leader: &str,
    action: Option<(String, Value)>,
) {
    let Some((topic, action)) = action else {
        return tracing::info!("node {leader} elected for '{id}'");
    };
    tracing::info!("I won the election '{id}'");
    let (running, handlers) = (consumer.clone(), handlers.clone());
    let mut won = consumer.cluster.won();
    while won.try_join_next().is_some() {} // forgets the actions that have ended
    won.spawn(async move { run(&running, &handlers, &topic, action).await });
}

pub(super) fn log_expired(id: &str) {
    tracing::warn!("the election '{id}' was not decided");
}

/// Calls handlers. A panic in one must not end gossip.
fn call(handlers: &[NodeHandler], hostname: &str, member: impl FnOnce() -> Member) {
    if handlers.is_empty() {
        return;
    }
    let member = member();
    for handler in handlers {
        if catch_unwind(AssertUnwindSafe(|| handler(&member))).is_err() {
            tracing::error!("Ignored a panic of a handler for {hostname}");
        }
    }
}

/// Runs the action of a won election. As in Celery, the topic `task` sends the action as a task's signature.
async fn run(consumer: &Arc<Consumer>, handlers: &Handlers, topic: &str, action: Value) {
    if let Some(handler) = handlers.elected.get(topic) {
        if catch_unwind(AssertUnwindSafe(|| handler(consumer, action))).is_err() {
            tracing::error!("Ignored a panic of the handler for the election topic '{topic}'");
        }
    } else if let Some(handler) = &handlers.any_elected {
        handler(topic, action);
    } else if topic == "task" {
        call_task(consumer, action).await;
    } else {
        tracing::error!("Unknown election topic '{topic}'");
    }
}

async fn call_task(consumer: &Consumer, task: Value) {
    let signature = match Signature::from_value(task) {
        Ok(signature) => signature,
        Err(error) => return tracing::error!("Could not call task: {error}"),
    };
    let mut call = Call::from_signature(signature, /* result */ None);
    let id = call.options.task_id.take().unwrap_or_else(|| Uuid::new_v4().to_string());
    if let Err(error) = consumer.producer.send(id, call).await {
        tracing::error!("Could not call task: {error}");
    }
}
