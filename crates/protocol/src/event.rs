//! Events: messages of workers and clients about themselves and about tasks (`celery/events/`).

mod read;

use std::borrow::Cow;

use crate::{LamportClock, Map, Value};

/// The topic exchange of events, unless `event_exchange` names another.
pub const EXCHANGE: &str = "celeryev";

/// An event.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Event {
    /// The type, for example `task-received` or `worker-heartbeat`.
    pub kind: Cow<'static, str>,
    /// The hostname of the sender.
    pub hostname: String,
    /// The sender's offset from UTC in hours, positive west of Greenwich. Celery only sends whole hours.
    pub utcoffset: Option<f64>,
    /// The sender's process id.
    pub pid: Option<i64>,
    /// The sender's logical clock. Receivers ignore it in `task-sent`, since clients keep no clock.
    pub clock: Option<u64>,
    /// The time by the sender's clock, in seconds since 1970 in UTC.
    pub timestamp: f64,
    /// All other fields.
    pub fields: Map,
}

/// Why a value is not a valid event.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EventError {
    /// Not a dict.
    #[error("an event must be a dict, not {0}")]
    NoDict(&'static str),
    /// A required field is absent.
    #[error("the event has no {0}")]
    Missing(&'static str),
    /// A field has a value of the wrong type.
    #[error("{field} of the event must be {wanted}, not {found}")]
    Type {
        /// The field.
        field: &'static str,
        /// The expected type.
        wanted: &'static str,
        /// The actual type.
        found: &'static str,
    },
    /// A number or a text is too large to be valid.
    #[error("{0} of the event is out of range")]
    OutOfRange(&'static str),
}

impl Event {
    /// The first part of the kind: `task`, `worker`, or one that an application defines.
    pub fn group(&self) -> &str {
        group_from(&self.kind)
    }

    /// The rest of the kind: `received`, `elect-ack`.
    pub fn subject(&self) -> &str {
        self.kind.split_once('-').map_or("", |(_, subject)| subject)
    }

    /// The routing key of a message that carries only this event: `worker.elect.ack`.
    pub fn routing_key(&self) -> String {
        self.kind.replace('-', ".")
    }

    /// Moves our clock past that of a received event, and sets the clock of an event that has none.
    ///
    /// Clients have no clock, so their event, `task-sent`, is dated one tick before our clock
    /// (`celery/events/receiver.py`). The timestamp stays in UTC, whereas Celery shifts it by `utcoffset`.
    pub fn synchronize(&mut self, clock: &LamportClock) {
        match self.clock {
            _ if self.kind == "task-sent" => {
                let sent = clock.value().saturating_sub(1);
                clock.adjust(sent);
                self.clock = Some(sent);
            }
            Some(theirs) => drop(clock.adjust(theirs)),
            None => self.clock = Some(clock.forward()),
        }
    }

    /// The dict of the message, with the keys in Celery's order and without fields that are `None`.
    pub fn into_value(self) -> Value {
        let head = [
            ("hostname", Some(self.hostname.into())),
            ("utcoffset", self.utcoffset.map(number)),
            ("pid", self.pid.map(Value::Int)),
            ("clock", self.clock.map(Value::from)),
        ];
        let tail = [("timestamp", self.timestamp.into()), ("type", Value::String(self.kind.into_owned()))];
        let head = head.into_iter().filter_map(|(key, value)| Some((Cow::Borrowed(key), value?)));
        let tail = tail.map(|(key, value)| (Cow::Borrowed(key), value));
        Value::Map(head.chain(self.fields).chain(tail).collect())
    }
}

/// The first part of an event's kind (`celery/events/event.py`): `task` for `task-received`.
pub fn group_from(kind: &str) -> &str {
    kind.split_once('-').map_or(kind, |(group, _)| group)
}

/// The `utcoffset` as Celery writes it: an integer for whole hours. An absurdly large one stays a float.
fn number(hours: f64) -> Value {
    if hours.fract() == 0.0 && hours.abs() < 1e6 { Value::Int(hours as i64) } else { Value::Float(hours) }
}
