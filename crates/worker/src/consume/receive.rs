//! Turns a delivery into a request (`celery/worker/strategy.py`).
//!
//! [`Receiver::receive`] reads the message, settles it if it is invalid or its task has run, and looks up that task.
//! `discard.rs` ends the tasks that do not run. Only a Python app has a `codec`, which calls the app's serializers.

mod discard;

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Delivery;
use celeriac_broker::revocation::{REVOKED_HEADER, revoked_workflow};
use celeriac_protocol::codec::{Compression, DecodeError};
use celeriac_protocol::{Message, TaskError, TaskHeaders, Value, repr};
use chrono::{DateTime, Utc};
use tokio::task::JoinSet;

use super::abandoned;
use super::announce::Announcer;
use super::priorities::Priorities;
use super::unknown::Unknown;
use crate::acks::{AckHandle, MessageKey};
use crate::base::offload;
use crate::broker::topology::accepts_json;
use crate::execute::Blocking;
use crate::limits::{is_limited, note_called};
use crate::request::revokes::Revocation;
use crate::request::{
    self, Announced, Recognized, Request, RequestInfo, TaskEntry, dead_letter_reason, is_plainly_valid, label,
};
use crate::shared::Consumer;

/// A countdown whose decompressed body has at most so many bytes waits compressed, and is decompressed again at its
/// start.
const DECOMPRESSED_AGAIN: usize = 1 << 20;
/// Keeps a worker that cannot start a process from spinning on one message.
const REQUEUE_DELAY: Duration = Duration::from_millis(200);

pub(super) struct Receiver {
    consumer: Arc<Consumer>,
    pub announcer: Announcer,
    /// Whether a delivered task stays here, as in standard delivery. Adaptive delivery may leave it to other workers.
    keeps_tasks: bool,
    /// Whether the broker flags revoked tasks by a header.
    flags_revoked: bool,
    priorities: Priorities,
    /// Discards revoked, unregistered and invalid tasks, which need no runner.
    discarding: JoinSet<()>,
}

pub(super) enum Received {
    /// A request, with its ETA if that is in the future.
    Task(Box<Request>, Option<DateTime<Utc>>),
    /// A task that has run: its message was acknowledged again.
    Repeated,
    /// A task that waits for a worker which knows it.
    Unknown(Box<Unknown>),
}

impl Receiver {
    pub(super) fn new(consumer: &Arc<Consumer>, keeps_tasks: bool) -> Self {
        Receiver {
            consumer: consumer.clone(),
            announcer: Announcer::new(consumer),
            keeps_tasks,
            flags_revoked: consumer.broker.transport.quirks().flags_revoked,
            priorities: Priorities::new(consumer),
            discarding: JoinSet::new(),
        }
    }

    /// Decodes a delivery, recognizes repeats, and builds the request. Returns `None` if the message was dealt with
    /// here.
    pub(super) async fn receive(&mut self, mut delivery: Delivery, mut ack: AckHandle) -> Option<Received> {
        if let Some(id) = revoked_workflow(&delivery.message.headers).filter(|_| self.flags_revoked) {
            self.consumer.revokes.take_over(&[id.to_owned()]);
        }
        // The broker's mark of a revoked task is removed, because in a copy of the message it would outlast the revoke.
        let is_flagged = self.flags_revoked && delivery.message.headers.remove(REVOKED_HEADER).is_some();
        self.priorities.check(&self.consumer, &delivery);
        let abandoned_at = abandoned::take_time(&mut delivery).filter(|_| ack.is_from_broker());
        // Reading consumes the message, but an invalid one is logged and kept as it came.
        let may_be_invalid =
            self.is_checked_by_app(&delivery.message) || !is_plainly_valid(&delivery.message);
        let original = may_be_invalid.then(|| delivery.message.clone());
        let decompressed = self.decompress_by_app(&mut delivery.message).await;
        if decompressed == Ok(false) {
            let id = delivery.message.headers.get("id").map_or_else(|| "?".to_owned(), repr::value);
            tracing::warn!("The process that decompresses task {id} has failed: the message is requeued");
            tokio::time::sleep(REQUEUE_DELAY).await;
            ack.refuse(/* requeue */ true);
            return None;
        }
        let checked = match &decompressed {
            // An undecompressable body normally fails its task later. Protocol 1 has the id in that body, so it is just
            // invalid.
            Err(error) if delivery.message.headers.get("task").is_none() => Err(error.clone().into()),
            Err(error) => self.check(&mut delivery.message).await.map_err(|_| error.clone().into()),
            Ok(_) => self.check(&mut delivery.message).await,
        };
        let (origin, read) = if has_large_old_body(&delivery.message) {
            let settings = self.consumer.settings.clone(); // `true` has the reading run in another thread
            Box::pin(offload::run(true, move || request::read(delivery, &settings.accept))).await
        } else {
            request::read(delivery, &self.consumer.settings.accept)
        };
        let mut message = match checked.and(read) {
            Ok(message) => message,
            Err(error) => {
                Box::pin(self.discard_invalid(original.unwrap_or_default(), origin, ack, error)).await;
                return None;
            }
        };
        // This frees the old body of a message of protocol 1, which reading has converted.
        drop(original);
        if let Some(reason) = dead_letter_reason(&message.headers) {
            tracing::error!("Task {} is rejected permanently: {reason}", label(&message.headers));
            // A broker that dead-letters only by its own count would deliver a rejected message again forever.
            let quirks = self.consumer.broker.transport.quirks();
            let would_return = self.consumer.keeps_rejected && quirks.only_counts_to_dead_letters;
            if would_return {
                ack.ack()
            } else {
                ack.refuse(/* requeue */ false)
            }
            return None;
        }
        // Headers say whether an earlier worker has already logged the task and sent `task-received`.
        let announced = Announced::take_from(&mut message.headers);
        let is_amqp = self.consumer.broker.transport.quirks().speaks_amqp;
        let key = MessageKey::of(&message, [&origin.exchange, &origin.routing_key, &origin.queue], is_amqp);
        let key = key.filter(|_| self.consumer.app.policy.skips_repeats);
        // Only deliveries from the broker are checked for repeats here. The judge examines those from the limit store.
        let is_from_broker = ack.is_from_broker();
        if let Some(key) = key.filter(|_| is_from_broker) {
            ack = match self.recognize(&message.headers, key, origin.redelivered, ack) {
                Recognized::New(ack) => ack,
                Recognized::Running => {
                    tracing::info!(
                        "Task {} was delivered again: it is still running",
                        label(&message.headers)
                    );
                    return None;
                }
                Recognized::Finished(mut ack) => {
                    let label = label(&message.headers);
                    tracing::info!(
                        "Task {label} was delivered again: it has already run, so it is only acknowledged"
                    );
                    ack.ack();
                    return Some(Received::Repeated);
                }
            };
        }
        let Consumer { settings, metrics, requests, tasks, .. } = &*self.consumer;
        let connection = requests.acknowledged.connection();
        let Some(task) = tasks.get(&message.headers.task) else {
            let task = TaskEntry::stand_in(&message.headers.task, settings)?;
            let info = Arc::new(RequestInfo::new(message, origin, key, connection, task, settings, None));
            return self.receive_unknown(info, ack, is_flagged);
        };
        // After a handover, the limit store gives out the task's first message again. A task that has started does not
        // expire, except that an operator's cancellation takes the form of an expiry.
        let continues = !is_from_broker && origin.redelivered && task.task.declared.is_resumable;
        if continues && message.headers.other.get(celeriac_limits::CANCELLED).is_none() {
            message.headers.expires = None;
        }
        let mut info = RequestInfo::new(message, origin, key, connection, task, settings, metrics.as_deref());
        if is_from_broker && self.postpones_acks() {
            info.policy.postpone_ack();
        }
        // `abandoned_at` marks a dead worker's task. A late one may wait for the visibility timeout (`abandoned.rs`).
        if let Some(last_seen) = abandoned_at
            && let Some(time) = Box::pin(abandoned::restart_time(&self.consumer, &info, last_seen)).await
        {
            Arc::make_mut(&mut info.headers).eta = Some(time);
        }
        // A pool of processes needs the decompressed body at a moment when it cannot wait, so that is prepared here.
        let accept = &settings.accept;
        if let Err(error) = decompressed {
            info.decompressed = Some(Box::new(Err(error)));
        } else if info.body.compression.is_some()
            && self.consumer.codec.is_some()
            && accept.allows(&info.body.content_type)
        {
            let bytes = offload::decompress(&info.body, accept.max_size).await;
            let is_quick = bytes.as_ref().is_ok_and(|bytes| bytes.len() <= DECOMPRESSED_AGAIN);
            info.decompressed = (info.headers.eta.is_none() || !is_quick).then(|| Box::new(bytes));
        }
        let info = Arc::new(info);
        self.announcer.recognize(&info, announced); // so that neither happens twice
        let request = Request::new(info.clone(), ack, requests.list(&info));
        self.screen(request, is_from_broker, is_flagged).await
    }

    /// Lets an unregistered task wait if it may, and otherwise discards it.
    fn receive_unknown(
        &mut self,
        info: Arc<RequestInfo>,
        ack: AckHandle,
        is_flagged: bool,
    ) -> Option<Received> {
        let task = Box::new(Unknown::new(&self.consumer, info, ack));
        if is_flagged {
            self.discard(task.into_request(&self.consumer), Revocation::Id);
        } else if !task.may_wait() {
            self.discard_unknown(*task);
        } else {
            return self.unless_unknown_is_revoked(*task).map(|task| Received::Unknown(Box::new(task)));
        }
        None
    }

    /// Whether Celery would run the tasks in its event loop, which delays even an early acknowledgement until the
    /// task's end.
    fn postpones_acks(&self) -> bool {
        self.consumer.pool.executor.blocking() == Blocking::WhileRunning
            && !self.consumer.app.policy.is_adaptive
            && self.consumer.broker.transport.quirks().celery_has_event_loop
    }

    /// Discards a revoked request, and passes any other on. It announces (logs and reports as received) a request that
    /// is sure to stay on this worker. Others are announced at their start.
    async fn screen(
        &mut self,
        request: Box<Request>,
        is_from_broker: bool,
        is_flagged: bool,
    ) -> Option<Received> {
        let (info, now) = (request.info.clone(), self.consumer.producer.now());
        let revocation = self.consumer.revokes.check(&info, now).or(is_flagged.then_some(Revocation::Id));
        let eta = info.headers.eta.filter(|eta| is_from_broker && *eta > now);
        // A `map` task obeys the limits of the task that it calls, which takes decoding its arguments.
        if is_from_broker && revocation.is_none() && !note_called(&self.consumer, &info).await {
            self.requeue_undecoded(request).await;
            return None;
        }
        let is_limited = is_from_broker && is_limited(info.limiting_task(), &self.consumer.settings);
        let limiter = self.consumer.limiter.as_ref().filter(|_| is_limited);
        // The retry of a unique task keeps its lock until its ETA, or gives it up if it is revoked.
        if let Some(limiter) = limiter.filter(|_| revocation.is_some() || eta.is_some()) {
            limiter.note_retry(&info, /* will_run */ revocation.is_none(), now);
        }
        if let Some(revocation) = revocation {
            self.discard(request, revocation);
            return None;
        }
        let may_run_elsewhere = info.policy.acks_late && info.origin.redelivered;
        // A limited task leaves for the limit store, if there is one.
        let stays = if is_limited {
            limiter.is_none()
        } else {
            self.keeps_tasks && is_from_broker && !may_run_elsewhere
        };
        if eta.is_some() || stays {
            self.announcer.announce(&info, /* may_return */ false).await;
        }
        Some(Received::Task(request, eta))
    }

    /// Requeues a request because the process that decodes its arguments, which its limits need, has failed.
    pub(super) async fn requeue_undecoded(&self, mut request: Box<Request>) {
        tracing::warn!(
            "The process that decodes task {} has failed: the message is requeued",
            request.info.label()
        );
        tokio::time::sleep(REQUEUE_DELAY).await;
        request.ack.refuse(/* requeue */ true);
    }

    /// Undoes a compression that only the Python app knows. Returns false if the process that does so has failed.
    async fn decompress_by_app(&self, message: &mut Message) -> Result<bool, DecodeError> {
        let Some(codec) = &self.consumer.codec else { return Ok(true) };
        let compression = message.headers.get("compression").and_then(Value::as_str);
        if compression.is_none_or(|name| name.is_empty() || Compression::from_name(name).is_some()) {
            return Ok(true);
        }
        let decompressed = codec.decompress_task(message).await;
        decompressed.map_err(|reason| DecodeError::Compression { compression: "the body", reason })
    }

    /// Lets the app's serializers check a cryptographic signature before the message has any effect.
    async fn check(&self, message: &mut Message) -> Result<(), TaskError> {
        match self.consumer.codec.as_ref().filter(|_| self.is_checked_by_app(message)) {
            Some(codec) => codec.check_task(message).await.map_err(TaskError::Invalid),
            None => Ok(()),
        }
    }

    /// Whether the Python app checks the message first: it refuses JSON, as with signed messages, or this is not
    /// protocol 2.
    fn is_checked_by_app(&self, message: &Message) -> bool {
        self.consumer.codec.is_some()
            && (!accepts_json(&self.consumer.settings.accept) || message.headers.get("task").is_none())
    }

    /// Finds out whether a message was delivered again although its task has run or still runs.
    fn recognize(
        &self,
        headers: &TaskHeaders,
        key: MessageKey,
        is_redelivered: bool,
        ack: AckHandle,
    ) -> Recognized {
        let Consumer { app, recovery, requests, .. } = &*self.consumer;
        let confirms_sends = app.recovery.as_ref().is_none_or(|settings| settings.confirms_sends);
        // A second delivery waits for the running task if the app always wants that, or if it can be skipped
        // afterwards. In standard delivery, a task that could expire meanwhile does not wait.
        let may_wait = |info: &RequestInfo| {
            recovery.as_ref().is_some_and(|log| log.settings.policy.always_waits())
                || (info.may_replace_repeat(confirms_sends) && (app.policy.is_adaptive || !info.can_expire()))
        };
        requests.recognize(&headers.id, key, is_redelivered, may_wait, ack)
    }
}

/// Whether a large body may be of protocol 1 (a JSON object, or no header `task`), which is decoded on receipt.
pub(super) fn has_large_old_body(Message { headers, body, .. }: &Message) -> bool {
    (body.starts_with(b"{") || headers.get("task").is_none())
        && (body.len() > offload::SMALL || headers.get("compression").is_some_and(Value::is_true))
}
