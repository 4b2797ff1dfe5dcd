//! This worker's access to the recovery log, a queue in which all workers of an app record their running tasks.
//!
//! An *entry* is any message of the log. A *record* is an entry about one task, with a *serial* number. A record stays
//! open while the worker's heartbeats in the log list that number. A *call* is a hash that identifies a task's message.
//! `recovery.rs` explains how the judge uses them.
//!
//! | file | job |
//! |---|---|
//! | `entry` | what is written to the log |
//! | `describe` | what a record says about a request |
//! | `records` | which of this worker's tasks the log knows |

pub(crate) mod describe;
pub(crate) mod entry;
pub(crate) mod records;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_broker::presence::{self, Presence};
use celeriac_broker::{Address, ConnectionState, Error, Published, PublisherConnection, QueueLoad, Topology};
use celeriac_protocol::outline::Outline;
use celeriac_protocol::{Message, from_value, to_value};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

use self::describe::{call, early, late, needs};
use self::entry::{Entry, Late, MISSED, Record, State, Task};
use self::records::Records;
use crate::base::{log_target, wall};
use crate::broker::connection::BrokerConnection;
use crate::broker::topology::ClusterExchange;
use crate::request::{RequestInfo, TaskEntries};
use crate::settings::Settings;
use crate::settings::recovery::{RecoverySettings, declaration};

/// For how long an entry without an answer may still arrive, through a proxy or by TCP's retransmissions.
const STRAGGLING: Duration = Duration::from_secs(900);
/// How long a write waits for the broker. The entry may still arrive afterwards, but the next one must not wait for it.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest message whose record is compressed, which halves it. A larger one would keep the worker's thread busy.
const COMPRESSED: usize = 16 << 10;
/// How long a worker does without the log after the broker has denied it. The broker logs each attempt.
const DENIED_PAUSE: Duration = Duration::from_secs(3600);
/// That pause for a worker that has written to the log before. It is short, because silence would fail its tasks.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);

pub(crate) struct RecoveryLog {
    pub(crate) settings: RecoverySettings,
    /// The random id of this worker in the log.
    pub(crate) worker: String,
    pub(crate) broker: Arc<BrokerConnection>,
    /// Identifies this machine. Workers with the same place can see whether each other's processes exist.
    pub(crate) place: Option<String>,
    /// Notified when the log needs a judge now.
    pub(crate) wanted: Notify,
    /// Notified when a task is about to start here.
    pub(crate) has_tasks: Notify,
    /// Notified when another worker has left. It may have been the judge.
    pub(crate) has_left: Notify,
    /// When gossip has last reported a lost worker.
    pub(crate) loss: watch::Sender<Option<Instant>>,
    /// Locked for reading while this worker may pass verdicts. A shutdown locks it for writing to wait for them.
    pub(crate) judging: tokio::sync::RwLock<()>,
    publisher: Arc<PublisherConnection>,
    /// When an entry has last gone without an answer.
    unanswered: Mutex<Option<Instant>>,
    tasks: Arc<TaskEntries>,
    /// Entries are signed and accepted like the messages of gossip.
    format: ClusterExchange,
    worker_settings: Arc<Settings>,
    presence: OnceLock<Option<Presence>>,
    records: Mutex<Records>,
    denied: Mutex<Option<Instant>>,
    has_written: AtomicBool,
}

impl RecoveryLog {
    /// The log on the broker that `broker` consumes from. It writes by `publisher` if that uses the same broker, and
    /// else by a connection of its own.
    pub(crate) fn new(
        mut settings: RecoverySettings,
        broker: Arc<BrokerConnection>,
        publisher: &Arc<PublisherConnection>,
        format: ClusterExchange,
        worker_settings: Arc<Settings>,
        tasks: Arc<TaskEntries>,
    ) -> Self {
        if format.is_separate() {
            // Workers with another serializer get a log of their own: a judge would delete entries that it cannot read.
            settings.queue += &format!(".{:08x}", xxh3_64(format.name().as_bytes()) >> 32);
        }
        let publisher = match publisher.transport().display_url() == broker.transport.display_url() {
            true => publisher.clone(),
            false => Arc::new(PublisherConnection::new(broker.transport.clone())),
        };
        if let Some(lost_after) = settings.lost_after {
            // After this silence, the publisher tries a new connection, well before this worker would count as dead.
            publisher.limit_silence(WRITE_TIMEOUT.max(lost_after / 3));
        }
        RecoveryLog {
            settings,
            worker: Uuid::new_v4().simple().to_string(),
            broker,
            place: presence::place(),
            wanted: Notify::new(),
            has_tasks: Notify::new(),
            has_left: Notify::new(),
            loss: watch::Sender::new(None),
            judging: tokio::sync::RwLock::new(()),
            unanswered: Mutex::default(),
            tasks,
            publisher,
            format,
            worker_settings,
            presence: OnceLock::new(),
            records: Mutex::default(),
            denied: Mutex::default(),
            has_written: AtomicBool::new(false),
        }
    }

    pub(crate) fn records(&self) -> MutexGuard<'_, Records> {
        lock(&self.records)
    }

    /// Whether the judge is asked about a redelivered task. On a broker that delays the redeliveries of Celery's
    /// workers, the answer can postpone even a task that may not wait for its first run.
    pub(crate) fn examines(&self, info: &RequestInfo) -> bool {
        self.may_wait(info) || !self.broker.transport.redelivery_delay().is_zero()
    }

    /// Whether a redelivered task may wait until its first run on another worker has ended. Unless a setting demands
    /// that, it waits only if it can be skipped afterwards: its message has a `key` by which it is recognized, and
    /// cannot expire if it returns to its queue meanwhile.
    pub(crate) fn may_wait(&self, info: &RequestInfo) -> bool {
        let policy = &self.settings.policy;
        policy.always_waits() || (policy.skips_repeats && info.key.is_some() && !info.can_expire())
    }

    /// Another worker is lost. It may have been the judge.
    pub(crate) fn note_loss(&self) {
        self.loss.send_replace(Some(Instant::now()));
    }

    pub(crate) fn is_denied(&self) -> bool {
        let pause = if self.has_written() { REFUSED_PAUSE } else { DENIED_PAUSE };
        lock(&self.denied).is_some_and(|at| at.elapsed() < pause)
    }

    pub(crate) fn has_written(&self) -> bool {
        self.has_written.load(Ordering::Relaxed)
    }

    /// Pauses all use of the log if another attempt would not help.
    pub(crate) fn notice(&self, error: &Error) {
        tracing::debug!(target: log_target::RECOVERY_LOG, "cannot use {}: {error}", self.settings.queue);
        if !error.is_recoverable() && !matches!(error, Error::NotFound(_) | Error::TooLarge { .. }) {
            *lock(&self.denied) = Some(Instant::now());
        }
    }

    /// Whether the worker of a record has ended; `None` if that cannot be seen from here.
    pub(crate) fn is_gone(&self, record: &Record) -> Option<bool> {
        // A living worker holds a socket with its id as the name, so nobody else can claim that name.
        (record.place.is_some() && record.place == self.place)
            .then(|| Presence::claim(&record.worker).is_some())
    }

    /// The record of a task. `None` if JSON cannot represent its headers. `reply_to` is the queue for the judge's
    /// answer, if the record also asks whether a redelivered task may start.
    pub(crate) fn record(
        &self,
        serial: u64,
        state: State,
        info: &RequestInfo,
        reply_to: Option<&str>,
    ) -> Option<Entry> {
        let task = match info.policy.acks_late {
            true => Task::Late(late(info, reply_to)),
            false => {
                let body =
                    info.plain_body().and_then(|body| Outline::new(&body, &self.worker_settings.accept));
                let embed = body.as_ref().ok().and_then(Outline::task).map(|[_, _, embed]| embed);
                let mut task = early(info, embed, needs(info, embed, &self.settings.store, &self.tasks))?;
                task.hides_retries = self.settings.hides_retries;
                Task::Early(task)
            }
        };
        // Waiting pays only if a success of this run lets the second delivery be skipped (`may_replace_repeat`).
        let is_awaited =
            self.settings.policy.always_waits() || info.may_replace_repeat(self.settings.confirms_sends);
        Some(self.entry(serial, state, task, is_awaited))
    }

    /// The record of an early task that has only just started.
    pub(crate) fn young_record(&self, serial: u64, info: &RequestInfo) -> Option<Record> {
        let Entry::Record(mut record) = self.record(serial, State::Open, info, None)? else { return None };
        let Task::Early(task) = &mut record.task else { return None };
        (task.is_young, task.call) = (true, Some(call(info)));
        Some(*record)
    }

    /// The record of calls that have gone back to their queues.
    pub(crate) fn returned(&self, calls: Vec<String>) -> Entry {
        let serial = self.records().serial();
        self.entry(serial, State::Finished, Task::Returned(calls), /* is_awaited */ true)
    }

    /// Replaces the record of a task that has ended by one that fails nothing and matches no call. The judges of all
    /// releases accept that, and the next heartbeat closes it.
    pub(crate) fn blank(&self, serial: u64) -> Entry {
        self.entry(serial, State::Open, Task::Late(Late::default()), /* is_awaited */ true)
    }

    /// Whether a redelivery of a late task waits until this worker counts as dead. If workers have died with the
    /// task (`deaths`), the guard against poison tasks needs that wait to count a further death.
    fn is_awaited_in_silence(&self, deaths: u32) -> bool {
        let policy = &self.settings.policy;
        policy.waits_for_first_run || (deaths > 0 && policy.guards_against_poison)
    }

    /// Builds a record. `is_awaited` says whether a redelivery of a late task should wait for this run at all.
    fn entry(&self, serial: u64, state: State, task: Task, is_awaited: bool) -> Entry {
        let presence = self.presence.get_or_init(|| Presence::claim(&self.worker));
        let millis = |silence: Duration| u64::try_from(silence.as_millis()).ok();
        let limit = self.settings.lost_after.and_then(millis);
        // Others wait for a late task not at all, for three missed heartbeats, or until this worker counts as dead.
        // `lost_after` is that wait in ms. `dead_after` is the silence that means death, if that is longer.
        let (lost_after, dead_after) = match &task {
            Task::Late(_) if !is_awaited => (Some(0), limit),
            Task::Late(late) if !self.is_awaited_in_silence(late.deaths) => (millis(MISSED), limit),
            _ => (limit, None),
        };
        Entry::Record(Box::new(Record {
            worker: self.worker.clone(),
            serial,
            hostname: self.worker_settings.hostname.clone(),
            place: presence.as_ref().and(self.place.clone()),
            lost_after,
            dead_after,
            written: wall::now() as u64,
            state,
            task,
        }))
    }

    /// Appends an entry, and returns when the broker has it.
    pub(crate) async fn write(&self, entry: &Entry) -> Result<(), Error> {
        // A case is a verdict that the judge leaves to other workers, in a queue of its own.
        if let Entry::Case(_) = entry {
            return self.in_time(self.publish(&self.settings.referrals(), entry)).await;
        }
        let written = self.in_time(self.publish(&self.settings.queue, entry)).await;
        written.inspect_err(|error| self.notice(error))?;
        self.has_written.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Leaves a *mark*, a token on the broker that a restart of the broker erases. `None` if the broker has no marks.
    pub(crate) async fn mark(&self) -> Result<Option<String>, Error> {
        let mark = || async {
            let connection = self.publisher.connection().await?;
            let Some(marks) = connection.marks() else { return Ok(None) };
            let mark = marks.mark().await;
            self.publisher.note_outcome(&connection, &mark);
            mark
        };
        self.in_time(again_if_lost(mark)).await
    }

    /// Whether a replaced connection may still deliver a record that has been closed since.
    pub(crate) fn may_have_stragglers(&self) -> bool {
        lock(&self.unanswered).is_some_and(|at| at.elapsed() < STRAGGLING)
    }

    pub(crate) fn topology(&self, queue: &str) -> Topology {
        Topology { queues: vec![declaration(queue, &*self.broker.transport)], ..Topology::default() }
    }

    /// Counts the messages and consumers of the log, or of the queue of *referrals*, the cases for other workers.
    pub(crate) async fn load(&self, queue: &str) -> Result<QueueLoad, Error> {
        let (connection, transport) = (self.broker.current()?, &*self.broker.transport);
        if transport.quirks().logs_missing_queues {
            return connection.declare_and_count(&declaration(queue, transport)).await;
        }
        match connection.queue_load(queue).await {
            Err(Error::NotFound(_)) => Ok(QueueLoad::default()),
            load => load,
        }
    }

    async fn publish(&self, queue: &str, entry: &Entry) -> Result<(), Error> {
        let (topology, address) = (self.topology(queue), Address::queue(queue).mandatory());
        let mut message = self.encode(entry).await?;
        // 2 is persistent, and 1 is transient.
        message.properties.delivery_mode = Some(if entry.is_persistent() { 2 } else { 1 });
        match again_if_lost(|| self.publisher.publish_to(&topology, &address, message.clone())).await {
            Ok(Published::Returned) => {
                // Somebody has deleted the queue, or the broker has lost it.
                self.publisher.connection().await?.declare(&topology).await?;
                self.publisher.publish(&address, message).await.map(drop)
            }
            published => published.map(drop),
        }
    }

    async fn in_time<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        if self.publisher.state() == ConnectionState::Blocked {
            return Err(Error::NotAccepted("it blocks publishing".to_owned()));
        }
        if self.publisher.is_stalled().await {
            return Err(Error::NotAccepted("it has not answered an earlier request".to_owned()));
        }
        self.publisher.within(WRITE_TIMEOUT, call).await.unwrap_or_else(|| {
            *lock(&self.unanswered) = Some(Instant::now());
            Err(Error::NotAccepted(format!("no answer in {WRITE_TIMEOUT:?}")))
        })
    }

    /// Sends the judge's answer about a redelivered task. If that fails, the asker asks again or starts the task.
    pub(crate) async fn reply(&self, queue: &str, entry: &Entry) {
        if let Ok(message) = self.encode(entry).await {
            let address = Address::queue(queue);
            let publish = || self.publisher.publish(&address, message.clone());
            let _ = self.publisher.within(WRITE_TIMEOUT, again_if_lost(publish)).await;
        }
    }

    async fn encode(&self, entry: &Entry) -> Result<Message, Error> {
        let value = to_value(entry).map_err(|error| Error::NotAccepted(error.to_string()))?;
        let is_compressed = if let Entry::Record(record) = entry
            && let Task::Early(task) = &record.task
        {
            task.envelope.len() <= COMPRESSED && !self.format.is_separate()
        } else {
            false
        };
        self.format.encode_value(&value, is_compressed).await.map_err(Error::NotAccepted)
    }

    /// Reads an entry, if `accept_content` allows it and its signature is valid.
    pub(crate) async fn read(&self, message: &Message) -> Result<Entry, String> {
        from_value(self.format.decode_value(message).await?).map_err(|error| error.to_string())
    }
}

/// The publisher may notice only at its next message that its connection is lost. An entry that arrives twice does no harm.
async fn again_if_lost<T, F: Future<Output = Result<T, Error>>>(publish: impl Fn() -> F) -> Result<T, Error> {
    match publish().await {
        Err(Error::Lost(_)) => publish().await,
        published => published,
    }
}
