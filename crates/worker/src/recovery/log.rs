//! The app's log, and this worker's access to it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use celeriac_broker::{Address, Envelope, Error, Published, PublisherConnection};
use celeriac_protocol::codec::{Accept, Serializer};
use celeriac_protocol::{Body, Message, TaskMessage, from_value, to_value};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use uuid::Uuid;
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

use super::entry::{Early, Entry, Late, Record, State, Task};
use super::presence::{self, Presence};
use super::records::Records;
use super::settings::RecoverySettings;
use crate::base::lock::lock;
use crate::base::wall;
use crate::broker::connection::BrokerConnection;
use crate::broker::topology::ClusterExchange;
use crate::request::RequestInfo;
use crate::settings::Settings;

/// The largest body that a record has with its arguments.
const MAX_BODY: usize = 1 << 20;
/// The most returned tasks that an entry names.
const MAX_RETURNED: usize = 4096;
/// How long an entry may take. A later one may still arrive, and must not wait behind it.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a worker does without the log after the broker has denied it. The broker logs each attempt.
const DENIED_PAUSE: Duration = Duration::from_secs(3600);
/// The same after it has written to the log: its silence would fail its tasks.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);
/// For how long after a worker's death the broker may still take it for the judge, and then some.
pub(super) const ALERT: Duration = Duration::from_secs(15);

/// This worker's access to the log.
pub(crate) struct RecoveryLog {
    pub(crate) settings: RecoverySettings,
    /// This worker in the log.
    pub(super) worker: String,
    pub(super) broker: Arc<BrokerConnection>,
    pub(super) place: Option<String>,
    /// Notified when the log needs a judge now.
    pub(super) wanted: Notify,
    /// Notified when the judge may have gone. Until `alert_until`, the worker checks that often.
    pub(super) alerted: Notify,
    pub(super) alert_until: Mutex<Instant>,
    /// Locked while this worker is the judge.
    pub(crate) judging: tokio::sync::Mutex<()>,
    publisher: Arc<PublisherConnection>,
    /// Entries are signed and accepted like the messages of gossip.
    format: ClusterExchange,
    worker_settings: Arc<Settings>,
    presence: OnceLock<Option<Presence>>,
    records: Mutex<Records>,
    denied: Mutex<Option<Instant>>,
    has_written: AtomicBool,
}

impl RecoveryLog {
    /// The log on the broker that this connection consumes from. It shares the publisher if that uses the same one.
    pub(crate) fn new(
        mut settings: RecoverySettings,
        broker: Arc<BrokerConnection>,
        publisher: &Arc<PublisherConnection>,
        format: ClusterExchange,
        worker_settings: Arc<Settings>,
    ) -> Self {
        if format.is_separate() {
            // A judge would delete the entries that it does not accept.
            settings.queue += &format!(".{:08x}", xxh3_64(format.name().as_bytes()) >> 32);
        }
        let publisher = match publisher.transport().display_url() == broker.transport.display_url() {
            true => publisher.clone(),
            false => Arc::new(PublisherConnection::new(broker.transport.clone())),
        };
        RecoveryLog {
            settings,
            worker: Uuid::new_v4().simple().to_string(),
            broker,
            place: presence::place(),
            wanted: Notify::new(),
            alerted: Notify::new(),
            alert_until: Mutex::new(Instant::now()),
            judging: tokio::sync::Mutex::new(()),
            publisher,
            format,
            worker_settings,
            presence: OnceLock::new(),
            records: Mutex::default(),
            denied: Mutex::default(),
            has_written: AtomicBool::new(false),
        }
    }

    pub(super) fn records(&self) -> MutexGuard<'_, Records> {
        lock(&self.records)
    }

    /// Another worker has left, or is lost. It may have been the judge.
    pub(crate) fn alert(&self, is_lost: bool) {
        if is_lost {
            *lock(&self.alert_until) = Instant::now() + ALERT;
        }
        self.alerted.notify_one();
    }

    pub(super) fn is_denied(&self) -> bool {
        let pause = if self.has_written() { REFUSED_PAUSE } else { DENIED_PAUSE };
        lock(&self.denied).is_some_and(|at| at.elapsed() < pause)
    }

    pub(super) fn has_written(&self) -> bool {
        self.has_written.load(Ordering::Relaxed)
    }

    /// Pauses all use of the log if another attempt would not help.
    pub(super) fn notice(&self, error: &Error) {
        tracing::debug!("cannot use {}: {error}", self.settings.queue);
        if !error.is_recoverable() && !matches!(error, Error::NotFound(_) | Error::TooLarge { .. }) {
            *lock(&self.denied) = Some(Instant::now());
        }
    }

    /// Whether the worker of a record has ended for certain.
    pub(super) fn is_gone(&self, record: &Record) -> bool {
        record.place.is_some() && record.place == self.place && Presence::claim(&record.worker).is_some()
    }

    /// The record of a task. `None` if JSON cannot represent its headers.
    pub(super) fn record(
        &self,
        serial: u64,
        state: State,
        info: &RequestInfo,
        reply_to: Option<&str>,
    ) -> Option<Entry> {
        let task = match info.policy.acks_late {
            true => Task::Late(late(info, self.worker_settings.max_deliveries, reply_to)),
            false => Task::Early(early(info, &self.worker_settings.accept)?),
        };
        Some(self.entry(serial, state, task))
    }

    /// Writes that these tasks were returned before their start. If that fails, they count as having died once.
    pub(crate) fn note_returned(self: &Arc<Self>, returned: &[Arc<RequestInfo>]) {
        let late = returned.iter().filter(|info| info.policy.acks_late && !info.origin.redelivered);
        let calls: Vec<String> = late.take(MAX_RETURNED).map(|info| call(info)).collect();
        if calls.is_empty() || self.is_denied() {
            return;
        }
        let serial = self.records().serial();
        let (log, entry) = (self.clone(), self.entry(serial, State::Finished, Task::Returned(calls)));
        tokio::spawn(async move { log.write(&entry).await });
    }

    fn entry(&self, serial: u64, state: State, task: Task) -> Entry {
        let presence = self.presence.get_or_init(|| Presence::claim(&self.worker));
        Entry::Record(Box::new(Record {
            worker: self.worker.clone(),
            serial,
            hostname: self.worker_settings.hostname.clone(),
            place: presence.as_ref().and(self.place.clone()),
            lost_after: self.settings.lost_after.and_then(|silence| silence.as_millis().try_into().ok()),
            written: wall::now() as u64,
            state,
            task,
        }))
    }

    /// Appends an entry, and returns when the broker has it.
    pub(super) async fn write(&self, entry: &Entry) -> Result<(), Error> {
        let (queue, topology) = (&self.settings.queue, self.settings.log(&*self.broker.transport));
        let written = async {
            let mut message = self.encode(entry).await?;
            message.properties.delivery_mode = Some(2);
            let address = Address::queue(queue).mandatory();
            let publish = || self.publisher.publish_to(&topology, &address, message.clone());
            if again_if_lost(publish).await? == Published::Returned {
                // Somebody has deleted the queue, or the broker has lost it.
                self.publisher.connection().await?.declare(&topology).await?;
                self.publisher.publish(&address, message).await?;
            }
            self.has_written.store(true, Ordering::Relaxed);
            Ok(())
        };
        let late = || Error::NotAccepted(format!("no answer in {WRITE_TIMEOUT:?}"));
        let written = timeout(WRITE_TIMEOUT, written).await.unwrap_or_else(|_| Err(late()));
        written.inspect_err(|error| self.notice(error))
    }

    /// Sends an answer. Its worker asks again, or starts the task, if that fails.
    pub(super) async fn reply(&self, queue: &str, entry: &Entry) {
        if let Ok(message) = self.encode(entry).await {
            let address = Address::queue(queue);
            let publish = || self.publisher.publish(&address, message.clone());
            let _ = timeout(WRITE_TIMEOUT, again_if_lost(publish)).await;
        }
    }

    async fn encode(&self, entry: &Entry) -> Result<Message, Error> {
        let value = to_value(entry).map_err(|error| Error::NotAccepted(error.to_string()))?;
        self.format.encode_value(&value, false).await.map_err(Error::NotAccepted)
    }

    /// Reads an entry, if `accept_content` allows it and its signature is valid.
    pub(super) async fn read(&self, message: &Message) -> Result<Entry, String> {
        from_value(self.format.decode_value(message).await?).map_err(|error| error.to_string())
    }
}

/// The publisher notices only at its next message that its connection is lost. An entry that arrives twice does no harm.
async fn again_if_lost<F: Future<Output = Result<Published, Error>>>(
    publish: impl Fn() -> F,
) -> Result<Published, Error> {
    match publish().await {
        Err(Error::Lost(_)) => publish().await,
        published => published,
    }
}

fn call(info: &RequestInfo) -> String {
    let mut call = Xxh3::new();
    for part in [info.headers.id.as_bytes(), &info.headers.retries.to_le_bytes(), &info.body.data] {
        call.update(part);
    }
    format!("{:032x}", call.digest128())
}

fn late(info: &RequestInfo, max_deliveries: Option<u32>, reply_to: Option<&str>) -> Late {
    Late {
        call: call(info),
        message: info.key.map(|key| key.to_string()),
        // A task that kills its worker within a second leaves no record at its first delivery.
        deaths: info.fatal_deliveries().max(info.origin.redelivered.into()),
        is_last: info.is_last_attempt(max_deliveries),
        reply_to: reply_to.map(str::to_owned),
    }
}

fn early(info: &RequestInfo, accept: &Accept) -> Option<Early> {
    let (mut task, is_whole) = (info.message(), info.body.data.len() <= MAX_BODY);
    if !is_whole {
        let embed = info.body.decode(accept).map(|body| body.embed).unwrap_or_default();
        let serializer = Serializer::from_content_type(&info.body.content_type).unwrap_or_default();
        let with = |embed| {
            TaskMessage::new(task.headers.clone(), &Body { embed, ..Body::default() }, serializer, None).ok()
        };
        task.body = with(embed)
            .filter(|task| task.body.data.len() <= MAX_BODY)
            .or_else(|| with(Default::default()))?
            .body;
    }
    let (exchange, routing_key) = (info.origin.exchange.clone(), info.origin.routing_key.clone());
    let envelope = Envelope { message: task.into_message(), exchange, routing_key, ..Envelope::default() };
    let envelope = String::from_utf8(envelope.encode().ok()?).ok()?;
    Some(Early { queue: info.origin.queue.to_string(), envelope, is_whole })
}
