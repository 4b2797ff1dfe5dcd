//! A batch: the messages and states that one task could not write at its end, in their order.
//!
//! Python passes the batch to the messenger (`python/celeriac/messenger/writes.py`), and `writer.rs` retries each write
//! until the broker or the result store takes it.

use std::collections::VecDeque;

use celeriac_protocol::Value;

pub(super) struct Batch {
    /// The name and the id of the task.
    pub name: String,
    pub id: String,
    pub writes: VecDeque<Write>,
}

pub(super) struct Write {
    pub kind: Kind,
    /// The content, which Rust passes back to Python unread.
    pub data: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Message,
    /// A message that a shutdown gives up. Python stores the failure of the task that it would have started.
    Unsent,
    State,
    /// A state that says that a task has failed or is revoked.
    Failure,
    /// The encoded result of a child that has died before Redis has confirmed it.
    Deferred,
    /// No write, but a check whether the broker takes messages again, after it has refused one of a task.
    Probe,
    /// A probe for a broker that is full. No task starts until it succeeds.
    BlockingProbe,
    /// Delays the next write to the store, without counting as an outage.
    Pause,
}

const KINDS: [(Kind, &str); 8] = [
    (Kind::Message, "message"),
    (Kind::Unsent, "unsent"),
    (Kind::State, "state"),
    (Kind::Failure, "failure"),
    (Kind::Deferred, "deferred"),
    (Kind::Probe, "probe"),
    (Kind::BlockingProbe, "blocking probe"),
    (Kind::Pause, "pause"),
];

impl Batch {
    pub(super) fn read(message: &Value) -> Option<Self> {
        let [Value::String(name), Value::String(id), writes] = message.as_list()? else { return None };
        Some(Batch { name: name.clone(), id: id.clone(), writes: Write::read_all(writes)?.into() })
    }

    pub(super) fn bytes(&self) -> usize {
        self.writes.iter().map(|write| write.data.len()).sum()
    }

    /// Its kind, if it is only a probe.
    pub(super) fn probe(&self) -> Option<Kind> {
        self.writes
            .front()
            .map(|write| write.kind)
            .filter(|kind| matches!(kind, Kind::Probe | Kind::BlockingProbe))
    }
}

impl Write {
    pub(super) fn read_all(writes: &Value) -> Option<Vec<Self>> {
        let read = |write: &Value| {
            let [Value::String(name), Value::Bytes(data)] = write.as_list()? else { return None };
            let (kind, _) = KINDS.into_iter().find(|(_, known)| known == name)?;
            Some(Write { kind, data: data.to_vec() })
        };
        writes.as_list()?.iter().map(read).collect()
    }
}

impl Kind {
    pub(super) fn is_for_store(self) -> bool {
        matches!(self, Kind::Unsent | Kind::State | Kind::Failure | Kind::Deferred | Kind::Pause)
    }

    /// Describes a write of this task to the worker's outbox, which logs and retries it. `what` is its name in the log.
    /// `queue` is `None` for the result store, and empty for the broker, since only Python knows the queue. Python has
    /// already decided that the write is retried, so no setting limits its attempts.
    pub(super) fn of_task<'a>(self, name: &'a str, id: &'a str) -> celeriac_worker::Write<'a> {
        let (what, queue) = match self {
            Kind::Message => ("message", Some("")),
            Kind::Unsent => ("message", None),
            Kind::State | Kind::Failure | Kind::Deferred | Kind::Pause => ("result", None),
            Kind::Probe | Kind::BlockingProbe => ("calls", Some("")),
        };
        celeriac_worker::Write { what, name, id, queue, retries_forever: true }
    }

    pub(super) fn name(self) -> &'static str {
        KINDS.into_iter().find(|(kind, _)| *kind == self).map_or("", |(_, name)| name)
    }
}
