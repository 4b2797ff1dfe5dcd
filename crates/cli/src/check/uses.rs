//! Lists what the worker would declare, consume and send on its brokers, so `rights.rs` can test the user's rights.

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::{
    Address, Exchange, ExchangeKind, Queue, QueueKind, StandardFeature, Topology, Transport, delayed,
};
use celeriac_protocol::EncodedBody;
use celeriac_worker::control::{Codec, kept_revokes_topology};
use celeriac_worker::{ClusterExchange, ControlSettings, GossipMode, RecoverySettings, TaskQueue, failed};

use super::app::Worker;
use super::findings::Status;

pub const GRANT: &str = "Grant them: the manual's page on security has the least privileges.";
/// The subject of the findings about recovery.
pub const DEAD_WORKERS: &str = "dead workers";
/// The subject of those about what tasks send.
pub const SENDING: &str = "sending tasks";
/// Stands for the random part of a name. Messages show it as `UUID`.
pub const RANDOM: &str = "c4ec4c4e-c4ec-4c4e-8c4e-c4ec4c4ec4ec";

/// One thing that the worker does, with all that it needs for it.
#[derive(Clone)]
pub struct Use {
    pub subject: String,
    /// Whether a missing right is an error or a warning.
    pub severity: Status,
    /// What to do about a missing right.
    pub advice: &'static str,
    pub declares: Topology,
    pub consumes: Vec<String>,
    pub sends: Vec<Address>,
}

impl Use {
    fn new(subject: &str, severity: Status, advice: &'static str) -> Self {
        let (declares, consumes, sends) = Default::default();
        Use { subject: subject.to_owned(), severity, advice, declares, consumes, sends }
    }

    fn listening(mut self, topology: Topology) -> Self {
        self.consumes.extend(topology.queues.iter().map(|queue| queue.name.clone()));
        self.declares.merge(topology);
        self
    }

    /// Adds messages with these routing keys to the first exchange of a topology.
    fn sending(mut self, topology: Topology, keys: &[&str]) -> Self {
        let exchange = topology.exchanges.first().map_or("", |exchange| &exchange.name);
        self.sends.extend(keys.iter().map(|key| Address::exchange(exchange, *key)));
        self.declares.merge(topology);
        self
    }

    /// The part for the broker that is read from, and the part for another one that is written to.
    pub fn split(self) -> (Self, Self) {
        let is_target = |exchange: &&Exchange| self.sends.iter().any(|to| to.exchange == exchange.name);
        let exchanges = self.declares.exchanges.iter().filter(is_target).cloned().collect();
        let declares = Topology { exchanges, ..Topology::default() };
        (Use { sends: Vec::new(), ..self.clone() }, Use { declares, consumes: Vec::new(), ..self })
    }
}

pub fn queues(worker: &Worker) -> Vec<TaskQueue> {
    worker.settings.consumed().iter().map(|name| worker.settings.queues.queue(Some(name))).collect()
}

pub fn subject(queue: &TaskQueue) -> String {
    format!("queue {}", queue.name())
}

/// What the worker does to get its tasks.
pub fn consuming(worker: &Worker, transport: &dyn Transport) -> Vec<Use> {
    let queues = queues(worker);
    let consume = |queue: &TaskQueue| Use {
        declares: queue.topology(),
        consumes: vec![queue.name().to_owned()],
        ..Use::new(&subject(queue), Status::Error, GRANT)
    };
    let mut uses: Vec<_> = queues.iter().map(consume).collect();
    let is_quorum = |queue: &TaskQueue| queue.queue.kind == QueueKind::Quorum;
    if transport.capabilities().quorum_queues
        && queues.iter().chain(&worker.settings.queues.known).any(is_quorum)
    {
        let mut delay = Use::new(
            "delayed delivery",
            Status::Warning,
            "Grant them, or RabbitMQ cannot hold tasks until their time.",
        );
        // Celery's delayed delivery has a queue for each level. The first and the last stand for all of them.
        for name in [delayed::EXCHANGE.to_owned(), delayed::level(0), delayed::level(delayed::LEVELS - 1)] {
            delay = delay.listening(Topology { queues: vec![Queue::new(&name)], ..Topology::default() });
            delay.sends.push(Address::exchange(name, ""));
        }
        uses.push(delay);
    }
    uses
}

/// What tasks send: retries, following tasks, and the results of `rpc://`.
pub fn sending(worker: &Worker) -> Vec<Use> {
    let mut tasks = Use::new(
        SENDING,
        Status::Warning,
        "Grant them, or retries and following tasks for these queues fail.",
    );
    for queue in queues(worker).iter().chain(&worker.settings.queues.known) {
        tasks.declares.merge(queue.topology());
        // Celery sends to a direct queue through the default exchange (`celery/app/amqp.py`).
        tasks.sends.push(match queue.exchange.kind {
            ExchangeKind::Direct => Address::queue(queue.name()),
            _ => Address::exchange(&queue.exchange.name, &queue.routing_key),
        });
    }
    let is_rpc = worker.report.text("result_backend").is_some_and(|url| url.starts_with("rpc"));
    let results =
        Use { sends: vec![Address::queue(RANDOM)], ..Use::new("sending results", Status::Error, GRANT) };
    std::iter::once(tasks).chain(is_rpc.then_some(results)).collect()
}

/// What `celeriac_keep_failed` needs, if it is set.
pub fn keeping(worker: &Worker) -> Option<Use> {
    let keep = Use::new("failed tasks", Status::Error, "Grant them, or turn celeriac_keep_failed off.");
    let keep = keep.listening(Topology { queues: vec![Queue::new(failed::QUEUE)], ..Topology::default() });
    let is_set = worker.report.config().is_ok_and(|config| config.celeriac_keep_failed);
    is_set.then_some(Use { sends: vec![Address::queue(failed::QUEUE)], ..keep })
}

/// What workers do to recover the tasks of dead ones, if this broker can. The settings get no result store (`None`).
pub fn recovering(worker: &Worker, transport: &dyn Transport) -> Option<Use> {
    let report = &worker.report;
    let recovery =
        RecoverySettings::new(&report.app_id(), None, &report.config().ok()?, report.policy().ok()?);
    let advice = "Grant them, or the tasks of a worker that dies stay unfinished, as with Celery.";
    let log = recovery.suits(transport).then(|| recovery.queues(transport))?;
    let recover = Use::new(DEAD_WORKERS, Status::Warning, advice);
    let recover = recover.listening(log).listening(RecoverySettings::answers(RANDOM));
    Some(Use { sends: recover.consumes.iter().map(Address::queue).collect(), ..recover })
}

/// Remote control, events, mingle and gossip, as far as they are on.
pub fn broadcasts(worker: &Worker, transport: &dyn Transport) -> Vec<Use> {
    let settings = &worker.settings;
    let (control, events) = (&settings.control, settings.events.clone().suited(transport.capabilities()));
    let mut uses = Vec::new();
    if settings.enable_remote_control {
        let answer = Use::new(
            "remote control",
            Status::Error,
            "Grant them, or set worker_enable_remote_control = False.",
        );
        uses.push(
            answer.listening(control.mailbox(&settings.hostname)).sending(control.replies(), &[RANDOM]),
        );
    }
    // Missing rights for the kept revokes are an error only if the app sets `celeriac_keep_revokes` explicitly.
    let keeps_revokes = worker.report.config().is_ok_and(|config| config.celeriac_keep_revokes == Some(true));
    if keeps_revokes && settings.enable_remote_control && transport.quirks().speaks_amqp {
        let keep = Use::new("kept revokes", Status::Error, "Grant them, or turn celeriac_keep_revokes off.");
        let mut topology = kept_revokes_topology(control);
        topology.queues.push(Queue::new(format!("celeriac.ledger.revokes.{}", control.namespace)));
        let keep = keep.listening(topology);
        uses.push(Use { sends: keep.consumes.iter().map(Address::queue).collect(), ..keep });
    }
    if settings.task_events || settings.gossip || settings.heartbeat {
        let keys = ["worker.heartbeat", if settings.task_events { "task.multi" } else { "worker.online" }];
        let advice =
            "Grant them, or start the worker without -E, and with --without-heartbeat --without-gossip.";
        uses.push(Use::new("events", Status::Error, advice).sending(events.topology(), &keys));
    }
    if settings.mingle {
        let mingle =
            Use::new("mingle", Status::Error, "Grant them, or start the worker with --without-mingle.");
        uses.push(mingle.listening(control.reply_box(RANDOM)).sending(control.requests(), &[""]));
    }
    if !settings.gossip {
        return uses;
    }
    let gossip = Use::new("gossip", Status::Error, "Grant them, or start the worker with --without-gossip.");
    uses.push(gossip.listening(events.listener(RANDOM, "worker.#")));
    // Gossip by watchers has an exchange of its own, and needs a broker that returns unroutable messages.
    if settings.gossip_mode != GossipMode::Classic && transport.supports(StandardFeature::Returns) {
        let codec = |setting| OwnSerializer {
            name: worker.report.text(setting).unwrap_or_default().to_owned(),
            replaces_json: worker.facts.main.replaces_json,
        };
        let of_events = worker.facts.main.event_content_type.as_ref().map(|_| codec("event_serializer"));
        let exchange = ClusterExchange::new(
            &events,
            &ControlSettings { accept: settings.accept.clone(), ..control.clone() },
            Some(Arc::new(codec("task_serializer"))),
            of_events.as_ref().map(|codec| codec as &dyn Codec),
        );
        // The routing keys address all workers, one worker, the leader and the watchers.
        let mut cluster =
            Use::new("cluster", Status::Warning, "Grant them, or the worker uses Celery's gossip.")
                .listening(exchange.mailbox(RANDOM, &["all.*", "node.0", "lead", "watchers"]))
                .sending(exchange.topology(), &["all.beat", "node.0", "lead", "watchers"]);
        if settings.gossip_mode == GossipMode::Stream && transport.capabilities().streams {
            cluster = cluster.listening(events.heartbeat_stream());
        }
        uses.push(cluster);
    }
    uses
}

/// A stand-in for a serializer of the app. It only supplies what the name of the cluster's exchange is derived from.
struct OwnSerializer {
    name: String,
    replaces_json: bool,
}

#[async_trait]
impl Codec for OwnSerializer {
    async fn decode(&self, _: EncodedBody) -> Result<celeriac_protocol::Value, String> {
        Err("a check reads no message".to_owned())
    }

    async fn encode(&self, _: EncodedBody) -> Result<EncodedBody, String> {
        Err("a check sends no message".to_owned())
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn replaces_json(&self) -> bool {
        self.replaces_json
    }
}
