//! The *entries* that workers write to the recovery log. Later releases have to read these: new fields need defaults.

use std::time::Duration;

use celeriac_broker::Envelope;
use celeriac_protocol::TaskMessage;
use celeriac_protocol::codec::Accept;
use serde::{Deserialize, Serialize};

use crate::dispatch::Answer;
use crate::request::Origin;

/// The longest time between two heartbeats of a worker with open records.
const PULSE: Duration = Duration::from_secs(2);
/// The silence of a worker that has missed three heartbeats.
pub(crate) const MISSED: Duration = Duration::from_secs(7);

/// A message of the log, or an answer to one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Entry {
    Record(Box<Record>),
    Heartbeat(Heartbeat),
    /// The records of early tasks that have [just started](Early::is_young). The judge applies the heartbeat first.
    Starts {
        worker: String,
        heartbeat: Option<Heartbeat>,
        records: Vec<Record>,
        /// The [calls](Late::call) of early tasks that were redelivered to this worker. Their acknowledgements were
        /// lost, so the judge drops other workers' records of them.
        redelivered: Vec<String>,
    },
    /// A random id that the judge sends to itself. When it returns, the judge has read all that was written before.
    Tick(String),
    /// The judge's answer to the record with this serial number, which has asked whether its task may start.
    Answer {
        serial: u64,
        answer: Answer,
    },
    /// A verdict that the judge leaves to a worker that has what the task [`Needs`]. It goes to a second queue.
    Case(Box<Case>),
}

/// A task that a worker has started, or is about to. It replaces an earlier record with the same serial number.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Record {
    /// Random for each start of a worker, because two workers may have one name.
    pub worker: String,
    pub serial: u64,
    pub hostname: String,
    /// Identifies the worker's machine. A judge with the same place can see whether the worker's process exists.
    pub place: Option<String>,
    /// The milliseconds of silence after which an early task fails, and a late one may start elsewhere.
    pub lost_after: Option<u64>,
    /// The milliseconds of silence after which the worker counts as dead, if that is later than `lost_after`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_after: Option<u64>,
    /// In seconds since 1970.
    pub written: u64,
    pub state: State,
    pub task: Task,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum State {
    /// The task runs for as long as the worker's heartbeats list its serial number.
    Open,
    /// The task has started, and its worker knows that it will get no outcome.
    Abandoned,
    /// It has ended, but the broker had taken its message back.
    Finished,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Task {
    Early(Early),
    Late(Late),
    /// The [calls](Late::call) that a worker has returned to their queues. Their next delivery is no sign of a death.
    Returned(Vec<String>),
}

/// A task that was acknowledged early, so only this record can end it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Early {
    pub queue: String,
    /// Its message in kombu's JSON.
    pub envelope: String,
    /// False if its arguments were too large, and are left out.
    pub is_whole: bool,
    /// `None` from workers before celeriac 0.4.0. Their judges also keep no heartbeats.
    #[serde(default)]
    pub needs: Option<Needs>,
    /// Whether it may have sent a retry without its worker's knowledge.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub hides_retries: bool,
    /// Whether it has run for less than 0.6 s. The record then proves little: the broker may not have the
    /// acknowledgement yet, or the task may have ended just before a kill, without the log learning of it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_young: bool,
    /// The [call](Late::call) of a young task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub call: Option<String>,
}

/// What a worker must have to fail a task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Needs {
    /// A hash of the result store's URL.
    pub store: String,
    /// The names of the errbacks whose code the task's own worker has.
    pub tasks: Vec<String>,
}

/// An early task whose worker the judge has found dead.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Case {
    pub hostname: String,
    pub task: Early,
    /// False if its end may have gone unrecorded.
    pub is_unfinished: bool,
    /// In seconds since 1970.
    pub decided: u64,
}

/// A task whose message the broker delivers again.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Late {
    /// The *call*: a hash of the task's id, retries, handovers and body, which is the same for each redelivery.
    pub call: String,
    /// The hash of its whole message, if its id is random. A `Finished` record counts only for the same message.
    pub message: Option<String>,
    /// How many workers have died with it before.
    pub deaths: u32,
    /// Whether this run has stored a checkpoint, so that no earlier death counts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_advanced: bool,
    /// The queue for an [`Answer`], if the worker waits for one before it starts the task.
    pub reply_to: Option<String>,
}

/// Shows that a worker lives, and closes its records up to `newest` that it does not list.
///
/// A worker's latest heartbeat also shows that the broker has not restarted since. A restart of RabbitMQ erases the
/// heartbeat itself, and a restart of Redis erases the token that `mark` names.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    pub worker: String,
    /// Counts up, because a reconnect may change the order.
    pub number: u64,
    /// The highest serial number that the worker has used.
    pub newest: u64,
    /// The serial numbers of its open records, in ascending order.
    pub open: Vec<u64>,
    #[serde(default)]
    pub mark: Option<String>,
    /// Whether the worker shuts down. If it is killed then, no task is to blame.
    #[serde(default)]
    pub is_draining: bool,
}

impl Entry {
    /// Whether it has to survive a restart of the broker. A heartbeat has to only at the end of a shutdown.
    pub(super) fn is_persistent(&self) -> bool {
        match self {
            Entry::Heartbeat(heartbeat) => heartbeat.is_draining && heartbeat.open.is_empty(),
            Entry::Starts { .. } => false,
            _ => true,
        }
    }
}

impl Early {
    pub(crate) fn read(&self, accept: &Accept) -> Result<(TaskMessage, Origin), String> {
        let envelope = Envelope::decode(self.envelope.clone().into()).map_err(|error| error.to_string())?;
        let Envelope { message, exchange, routing_key, .. } = envelope;
        let origin = Origin { exchange, routing_key, queue: self.queue.as_str().into(), redelivered: false };
        Ok((TaskMessage::decode(message, accept).map_err(|error| error.to_string())?, origin))
    }
}

impl Heartbeat {
    pub(crate) fn closes(&self, record: &Record) -> bool {
        record.state == State::Open
            && record.serial <= self.newest
            && self.open.binary_search(&record.serial).is_err()
    }
}

/// The time between two heartbeats of a worker that counts as dead after this silence.
pub(crate) fn pulse(lost_after: Option<Duration>) -> Duration {
    lost_after.map_or(PULSE, |silence| PULSE.min(silence / 5))
}
