//! What is known of a received task: its message, its options and its progress. Remote control and recovery may keep this
//! longer than the `Request`, which has the right to settle the message.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use celeriac_broker::lock::lock;
use celeriac_protocol::codec::DecodeError;
use celeriac_protocol::{EncodedBody, Message, Properties, TaskHeaders, TaskMessage};
use celeriac_results::ReplyTo;
use chrono::{DateTime, Utc};

use super::announcement::Announced;
use super::policy::CallPolicy;
use super::progress::{Progress, Termination};
use super::task_entry::TaskEntry;
use crate::acks::{MessageKey, Redelivered};
use crate::metrics::counters::{Counters, TaskState};
use crate::metrics::{Measurement, TaskMetrics};
use crate::settings::Settings;

/// The details of a request, shared by all parts that deal with it.
pub struct RequestInfo {
    pub headers: Arc<TaskHeaders>,
    /// The properties of the message, such as its priority and where results go.
    pub properties: Properties,
    /// The body as it was received.
    pub body: EncodedBody,
    pub origin: Origin,
    pub task: Arc<TaskEntry>,
    /// For Celery's `map`, `starmap` and `chunks`: the limited task whose function they call.
    pub(crate) called: OnceLock<Arc<TaskEntry>>,
    /// The options of this call: from the message, else the task, else the settings.
    pub policy: CallPolicy,
    pub progress: Progress,
    pub(crate) termination: Termination,
    /// Identifies its message, if it can be recognized when it is delivered again.
    pub(crate) key: Option<MessageKey>,
    /// A second delivery of its message, received while it runs.
    pub(crate) redelivered: Redelivered,
    /// The number of the connection that the worker had when it received the task.
    pub(crate) connection: u32,
    /// How much the log, the app and monitors have heard of its receipt, and its `task-received` while that is unsent.
    pub(crate) announced: Mutex<(Announced, Option<SendEvent>)>,
    /// The bytes of a compressed body, for an executor in another process.
    pub(crate) decompressed: Option<Box<Result<Bytes, DecodeError>>>,
    /// Boxed, so that a worker without metrics pays one word for it.
    measurement: Option<Box<Measurement>>,
}

/// Sends `task-received`.
pub(crate) type SendEvent = Arc<dyn Fn(&RequestInfo) + Send + Sync>;

/// The delivery of a message.
#[derive(Debug, Clone)]
pub struct Origin {
    /// The exchange that it was published to.
    pub exchange: String,
    /// The routing key that it was published with.
    pub routing_key: String,
    /// The queue that it was delivered from.
    pub queue: Arc<str>,
    /// Whether it was delivered before.
    pub redelivered: bool,
}

impl RequestInfo {
    pub(crate) fn new(
        message: TaskMessage,
        origin: Origin,
        key: Option<MessageKey>,
        connection: u32,
        task: Arc<TaskEntry>,
        settings: &Settings,
        metrics: Option<&TaskMetrics>,
    ) -> Self {
        let measurement = metrics.map(|metrics| Box::new(metrics.measure(&message)));
        let TaskMessage { headers, properties, body } = message;
        let policy = CallPolicy::new(&headers, &task, settings);
        RequestInfo {
            headers: Arc::new(headers),
            properties,
            body,
            origin,
            task,
            called: OnceLock::new(),
            policy,
            progress: Progress::default(),
            termination: Termination::default(),
            key,
            redelivered: Redelivered::new(connection),
            connection,
            announced: Mutex::default(),
            decompressed: None,
            measurement,
        }
    }

    /// The outcome of decompressing its body, if that was done on receipt.
    pub fn decompressed(&self) -> Option<&Result<Bytes, DecodeError>> {
        self.decompressed.as_deref()
    }

    /// The task whose limits it obeys.
    pub(crate) fn limiting_task(&self) -> &Arc<TaskEntry> {
        self.called.get().unwrap_or(&self.task)
    }

    /// The bytes that its body takes in memory.
    pub(crate) fn size(&self) -> usize {
        self.body.data.len() + self.decompressed().map_or(0, |bytes| bytes.as_ref().map_or(0, Bytes::len))
    }

    /// Whether a worker or the broker drops it when it has waited for too long.
    pub(crate) fn can_expire(&self) -> bool {
        self.headers.expires.is_some() || self.properties.expiration.is_some()
    }

    /// Notes that this run may have sent its retry already. If the worker dies now, others must not fail an early task.
    pub fn note_retry(&self) {
        if !self.policy.acks_late {
            self.progress.spare(); // closes its record in the recovery log
        }
    }

    /// Notes when that retry is due, so that a unique task can keep its key until then.
    pub fn note_retry_eta(&self, eta: DateTime<Utc>) {
        let wait = (eta - Utc::now()).num_seconds().clamp(0, u32::MAX.into());
        self.progress.retry_wait.store(wait as u32, Ordering::Relaxed);
    }

    /// Whether it keeps its unique key while it waits for a retry.
    pub(crate) fn locks_retries(&self) -> bool {
        matches!(&self.task.task.limits, Ok(Some(limits)) if limits.locks_retries())
    }

    /// Whether a second delivery could be skipped if this run succeeds. The message must be recognizable, and the run's
    /// sends must be safe: the broker confirms them, or only `consumer_timeout`, which loses none, has disconnected.
    pub(crate) fn may_replace_repeat(&self, confirms_sends: bool) -> bool {
        self.key.is_some() && (confirms_sends || self.progress.has_timed_out())
    }

    pub fn label(&self) -> String {
        label(&self.headers)
    }

    /// Counts that it has reached a state, in the counters of the worker and in the metrics of its task.
    pub fn count(&self, state: TaskState, counters: &Counters) {
        counters.of(state).count();
        if !matches!(state, TaskState::Received) {
            self.send_received();
        }
        if !matches!(state, TaskState::Received | TaskState::Started) {
            self.progress.conclude(state); // any other state is its outcome
        }
        if let Some(measurement) = &self.measurement {
            measurement.count(state, self.progress.arrived(), self.progress.started());
        }
    }

    /// Sends `task-received`, if it is still unsent. The event is held back while the task may return to its queue.
    pub(crate) fn send_received(&self) {
        let (level, event) = &mut *lock(&self.announced);
        if let Some(send) = event.take() {
            *level = Announced::All;
            send(self);
        }
    }

    /// Records the run time that its process has measured, before its end is counted. Without that, metrics
    /// take the time since [`Progress::started`].
    pub fn record_runtime(&self, seconds: f64) {
        self.progress.set_runtime(seconds);
        if let Some(measurement) = &self.measurement {
            measurement.record_runtime(seconds);
        }
    }

    /// Its body, without the compression if that was undone on receipt.
    pub(crate) fn plain_body(&self) -> Result<EncodedBody, DecodeError> {
        let Some(data) = self.decompressed() else { return Ok(self.body.clone()) };
        Ok(EncodedBody { data: data.clone()?, compression: None, ..self.body.clone() })
    }

    pub(crate) fn message(&self) -> TaskMessage {
        let headers = TaskHeaders::clone(&self.headers);
        TaskMessage { headers, properties: self.properties.clone(), body: self.body.clone() }
    }

    /// A hash that is the same for each delivery of one attempt of a call.
    pub(crate) fn fingerprint(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64_with_seed(self.headers.id.as_bytes(), self.headers.retries.into())
    }

    /// The name and value of the header that tells the next worker how much of `announced` is done. The value is the
    /// number of retries, so that a retry ignores the header.
    pub(crate) fn mark(&self) -> Option<(&'static str, u32)> {
        lock(&self.announced).0.header().zip(Some(self.headers.retries))
    }

    /// A copy with that header.
    pub(crate) fn marked_message(&self) -> Message {
        let mut message = self.message().into_message();
        self.mark().and_then(|(name, retries)| message.headers.insert(name, retries));
        message
    }

    pub(crate) fn is_expired(&self, now: DateTime<Utc>) -> bool {
        self.headers.expires.is_some_and(|expires| now > expires)
    }

    /// Whether its message is acknowledged or rejected.
    pub(crate) fn is_settled(&self) -> bool {
        self.progress.acknowledged.load(Ordering::Relaxed)
    }

    pub(crate) fn reply_to(&self) -> ReplyTo {
        reply_to(&self.headers, &self.properties)
    }
}

/// The name and id of a task for log lines: `tasks.add[d9c7…]`.
pub(crate) fn label(headers: &TaskHeaders) -> String {
    format!("{}[{}]", headers.name(), headers.id)
}

/// The queue in which the caller of a task waits for the result.
pub(crate) fn reply_to(headers: &TaskHeaders, properties: &Properties) -> ReplyTo {
    ReplyTo {
        queue: properties.reply_to.clone().unwrap_or_default(),
        correlation_id: properties.correlation_id.clone().unwrap_or_else(|| headers.id.clone()),
    }
}
