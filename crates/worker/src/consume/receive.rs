//! Turns a delivery into a request (`celery/worker/strategy.py`).

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Delivery;
use celeriac_cluster::heart::IDENT;
use celeriac_protocol::codec::Compression;
use celeriac_protocol::{Map, Message, TaskError, TaskHeaders, Value, repr, time};
use chrono::{DateTime, Utc};
use tokio::task::JoinSet;

use crate::acks::{AckHandle, MessageKey};
use crate::broker::topology::{Codec, accepts_json};
use crate::execute::{Backend, Dismissal};
use crate::failed::{Failed, RETRY_OF};
use crate::limits::{Limiter, is_limited};
use crate::observe::counters::{Counters, TaskState};
use crate::observe::events::{Dispatcher, Observer};
use crate::observe::metrics::{TaskMetrics, send_time};
use crate::publish::Producer;
use crate::request::revokes::Revokes;
use crate::request::{
    self, HeldRequests, Origin, Recognized, Request, RequestInfo, Stage, TaskEntries, dead_letter_reason,
    label, log_invalid,
};
use crate::settings::Settings;
use crate::worker::consumer::Consumer;

/// How long the result store may take at the end.
const PATIENCE: Duration = Duration::from_secs(5);
/// Keeps a worker that cannot start a process from spinning on one message.
const REQUEUE_DELAY: Duration = Duration::from_millis(200);

/// Turns deliveries into requests, and handles those that do not run.
pub(super) struct Receiver {
    settings: Arc<Settings>,
    tasks: Arc<TaskEntries>,
    requests: Arc<HeldRequests>,
    revokes: Arc<Revokes>,
    counters: Arc<Counters>,
    metrics: Option<Arc<TaskMetrics>>,
    events: Arc<Dispatcher>,
    observer: Option<Arc<dyn Observer>>,
    codec: Option<Arc<dyn Codec>>,
    backend: Arc<dyn Backend>,
    producer: Arc<Producer>,
    limiter: Option<Arc<Limiter>>,
    is_amqp: bool,
    /// Discards revoked and unregistered tasks, which need no runner.
    discarding: JoinSet<()>,
}

/// What became of a delivery.
pub(super) enum Received {
    /// A request that can run now.
    Ready(Box<Request>),
    /// A request for the store of limits. It counts as received when a worker takes it from there.
    Limited(Box<Request>),
    /// A request that waits for its ETA.
    Scheduled(DateTime<Utc>, Box<Request>),
    /// A new task that does not run: it is revoked or not registered.
    Discarded,
    /// A task that has run: its message was acknowledged again.
    Repeated,
    /// An invalid or requeued message, or a second delivery of a running task.
    Ignored,
}

impl Receiver {
    pub(super) fn new(consumer: &Consumer) -> Self {
        Receiver {
            settings: consumer.settings.clone(),
            tasks: consumer.tasks.clone(),
            requests: consumer.requests.clone(),
            revokes: consumer.revokes.clone(),
            counters: consumer.counters.clone(),
            metrics: consumer.metrics.clone(),
            events: consumer.events.clone(),
            observer: consumer.observer.clone(),
            codec: consumer.codec.clone(),
            backend: consumer.pool.backend.clone(),
            producer: consumer.producer.clone(),
            limiter: consumer.limiter.clone(),
            is_amqp: consumer.broker.transport.name() == "amqp",
            discarding: JoinSet::new(),
        }
    }

    /// The time by which ETAs and expiry times are checked.
    pub(super) fn now(&self) -> DateTime<Utc> {
        self.producer.now()
    }

    /// Turns a delivery into a request, or handles it otherwise.
    pub(super) async fn receive(&mut self, mut delivery: Delivery, mut ack: AckHandle) -> Received {
        let body = delivery.message.body.clone();
        let observer = self.observer.as_ref().filter(|observer| observer.minds_rejected()).cloned();
        let kept = observer.map(|observer| (observer, delivery.message.clone()));
        let checked = self.check(&mut delivery.message).await;
        if matches!(checked, Ok(false)) {
            let id = delivery.message.headers.get("id").map_or_else(|| "?".to_owned(), repr::value);
            tracing::warn!("The process that decompresses task {id} has failed: the message is requeued");
            tokio::time::sleep(REQUEUE_DELAY).await;
            ack.refuse(true);
            return Received::Ignored;
        }
        let (origin, read) = request::read(delivery, &self.settings.accept);
        let message = match checked.and(read) {
            Ok(message) => message,
            Err(error) => {
                self.counters.invalid.count();
                log_invalid(&error, &origin, &body);
                ack.refuse(false);
                if let Some((observer, message)) = kept {
                    notify_rejected(&*observer, message, &origin, &error).await;
                }
                return Received::Ignored;
            }
        };
        if let Some(reason) = dead_letter_reason(&message.headers) {
            tracing::error!("Task {} is rejected permanently: {reason}", label(&message.headers));
            ack.refuse(false);
            return Received::Ignored;
        }
        let key =
            MessageKey::of(&message, [&origin.exchange, &origin.routing_key, &origin.queue], self.is_amqp);
        // The history knows only the connections to the broker. The gate examines what the store of limits gives out again.
        let is_from_broker = ack.is_from_broker();
        let mut ack = match self.settle_repeated(
            &message.headers,
            key.filter(|_| is_from_broker),
            origin.redelivered,
            ack,
        ) {
            Ok(ack) => ack,
            Err(received) => return received,
        };
        let Some(task) = self.tasks.get(&message.headers.task) else {
            self.counters.unregistered.count();
            let (backend, producer, settings) =
                (self.backend.clone(), self.producer.clone(), self.settings.clone());
            // The handle moves along, so the prefetch limit bounds the number of these tasks.
            self.discarding.spawn(async move {
                backend.unregistered(&message, &origin).await;
                if let Some(keeper) = &producer.keeper {
                    let exception =
                        format!("NotRegistered({})", repr::value(&message.headers.task.as_str().into()));
                    let (queue, worker) = (&*origin.queue, &*settings.hostname);
                    keeper
                        .keep(message, Failed { queue, worker, exception: &exception, traceback: "" })
                        .await;
                }
                ack.refuse(false);
            });
            return Received::Discarded;
        };
        let (connection, metrics) = (self.requests.acknowledged.connection(), self.metrics.as_deref());
        let info = RequestInfo::new(message, origin, key, connection, task, &self.settings, metrics);
        let request = Request::new(info.clone(), ack, self.requests.list(&info));
        self.sort(request, is_from_broker).await
    }

    /// Decides where a new request goes.
    async fn sort(&mut self, request: Box<Request>, is_from_broker: bool) -> Received {
        let (info, now) = (request.info.clone(), self.now());
        let revocation = self.revokes.check(&info, now);
        let eta = info.headers.eta.filter(|eta| is_from_broker && *eta > now);
        if let Some(limiter) =
            self.limiter.as_ref().filter(|_| is_from_broker && is_limited(&info.task, &self.settings))
        {
            if revocation.is_none() && eta.is_none() {
                return Received::Limited(request);
            }
            limiter.note_retry(&info, revocation.is_none(), now);
        }
        self.count(&info);
        if let Some(revocation) = revocation {
            let backend = self.backend.clone();
            self.discarding.spawn(async move { backend.discard(request, revocation).await });
            return Received::Discarded;
        }
        self.announce(&info).await;
        let Some(eta) = eta else { return Received::Ready(request) };
        info.progress.set_stage(Stage::Scheduled);
        Received::Scheduled(eta, request)
    }

    fn count(&self, info: &RequestInfo) {
        info.count(TaskState::Received, &self.counters);
        log_received(info);
    }

    /// Tells the app and monitors of a request.
    async fn announce(&self, info: &Arc<RequestInfo>) {
        if let Some(observer) = &self.observer {
            observer.received(info).await;
        }
        self.events.task("task-received", info, |fields| {
            let keeps = self.producer.keeper.as_ref().map(|keeper| keeper.accepts(info.body.data.len()));
            add_received_fields(info, self.producer.app.as_deref(), keeps, fields);
        });
    }

    /// Ends a request that its limits keep from running.
    pub(super) async fn dismiss(&mut self, request: Box<Request>, is_announced: bool, why: Dismissal) {
        if !is_announced {
            self.count(&request.info);
            self.announce(&request.info).await;
        }
        let backend = self.backend.clone();
        self.discarding.spawn(async move { backend.dismiss(request, why).await });
    }

    /// Returns a request to its queue whose arguments could not be decoded for its keys.
    pub(super) async fn requeue_undecoded(&self, request: Box<Request>) {
        tracing::warn!(
            "The process that decodes task {} has failed: the message is requeued",
            request.info.label()
        );
        tokio::time::sleep(REQUEUE_DELAY).await;
    }

    /// Lets the program's serializers check a signature before the message has any effect. Returns whether the message can
    /// be read now.
    async fn check(&self, message: &mut Message) -> Result<bool, TaskError> {
        let Some(codec) = &self.codec else { return Ok(true) };
        let compression = message.headers.get("compression").and_then(Value::as_str);
        if compression.is_some_and(|name| !name.is_empty() && Compression::from_name(name).is_none())
            && !codec.decompress_task(message).await.map_err(TaskError::Invalid)?
        {
            return Ok(false);
        }
        if !accepts_json(&self.settings.accept) || message.headers.get("task").is_none() {
            codec.check_task(message).await.map_err(TaskError::Invalid)?;
        }
        Ok(true)
    }

    /// Handles a message that was delivered again although its task has run or still runs. Returns the handle
    /// of other messages.
    fn settle_repeated(
        &self,
        headers: &TaskHeaders,
        key: Option<MessageKey>,
        is_redelivered: bool,
        ack: AckHandle,
    ) -> Result<AckHandle, Received> {
        let Some(key) = key else { return Ok(ack) };
        match self.requests.recognize(&headers.id, key, is_redelivered, ack) {
            Recognized::New(ack) => Ok(ack),
            Recognized::Running => {
                tracing::info!("Task {} was delivered again: it is still running", label(headers));
                Err(Received::Ignored)
            }
            Recognized::Finished(mut ack) => {
                let label = label(headers);
                tracing::info!(
                    "Task {label} was delivered again: it has already run, so it is only acknowledged"
                );
                ack.ack();
                Err(Received::Repeated)
            }
        }
    }

    /// Forgets the discarded tasks that are done.
    pub(super) fn reap(&mut self) {
        while self.discarding.try_join_next().is_some() {}
    }

    /// Waits until the discarded tasks are stored.
    pub(super) async fn finish(&mut self) {
        let finished = async { while self.discarding.join_next().await.is_some() {} };
        if tokio::time::timeout(PATIENCE, finished).await.is_err() {
            tracing::warn!(
                "The result store is not responding: revoked and unregistered tasks will be delivered again"
            );
        }
    }
}

/// Celery sends no signal for a body that it cannot decode (`celery/worker/consumer/consumer.py`).
async fn notify_rejected(observer: &dyn Observer, message: Message, origin: &Origin, error: &TaskError) {
    match error {
        TaskError::Unknown(_) => observer.rejected(message, origin, None).await,
        TaskError::Invalid(reason) => observer.rejected(message, origin, Some(reason.clone())).await,
        TaskError::Decode(_) => {}
    }
}

/// Logs a received task, with the data of Celery's log record.
fn log_received(info: &RequestInfo) {
    let headers = &info.headers;
    tracing::info!(
        data.id = headers.id,
        data.name = headers.name(),
        data.args = headers.argsrepr,
        data.kwargs = headers.kwargsrepr,
        data.eta = headers.eta.map(time::iso),
        "Task {} received",
        info.label()
    );
}

/// Adds the fields of `task-received` (`celery/worker/strategy.py`). `keeps` says whether the message is kept if the task
/// fails, which spares a monitor from reading the store. It is false for one that is too large.
fn add_received_fields(info: &RequestInfo, app: Option<&str>, keeps: Option<bool>, fields: &mut Map) {
    let headers = &*info.headers;
    let time = |time: Option<DateTime<Utc>>| time.map(time::iso);
    fields.insert("name", headers.name());
    fields.insert("args", headers.argsrepr.as_deref());
    fields.insert("kwargs", headers.kwargsrepr.as_deref());
    fields.insert("root_id", headers.root_id.as_deref());
    fields.insert("parent_id", headers.parent_id.as_deref());
    fields.insert("retries", headers.retries);
    fields.insert("eta", time(headers.eta));
    fields.insert("expires", time(headers.expires));
    // Python sets each field as an attribute of its task object, so those of celeriac are in one dict.
    let own = [
        ("queue", Some(Value::from(&*info.origin.queue))),
        ("app", app.map(Value::from)),
        ("keeps", keeps.map(Value::from)),
        ("deaths", Some(info.fatal_deliveries()).filter(|deaths| *deaths > 0).map(Value::from)),
        ("group", headers.group.as_deref().map(Value::from)),
        ("retry_of", headers.other.get(RETRY_OF).cloned()),
        ("sent", send_time(headers, &info.properties, crate::base::wall::now()).map(Value::from)),
    ];
    fields.insert(IDENT, own.into_iter().filter_map(|(name, value)| Some((name, value?))).collect::<Map>());
}
