//! A task, as its events tell it.
//!
//! Events of one worker arrive in order, those of several do not. An event may be missing, or arrive twice after the
//! monitor was killed. So each event is matched to an attempt, and the state follows from the last attempt.

use celeriac_protocol::{Event, Map, Value, repr, time};
use celeriac_worker::failed::true_exception;
use serde::{Deserialize, Serialize};

use super::state::State;
use crate::text::{cut, tail};

/// The most bytes of a name or an id, of arguments or a result, and of a traceback.
const MAX_NAME: usize = 255;
const MAX_TEXT: usize = 4096;
const MAX_TRACEBACK: usize = 16_384;
/// Of more attempts, the first and the last ones are kept.
const MAX_ATTEMPTS: usize = 30;
/// The field that the monitor adds to `task-received` of a worker with one queue.
pub const ONLY_QUEUE: &str = "only_queue";

/// One delivery of a task to a worker. Times are seconds since 1970 by that worker's clock.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Attempt {
    pub worker: String,
    /// The number of retries before it.
    #[serde(skip_serializing_if = "is_default")]
    pub retries: u32,
    #[serde(skip_serializing_if = "is_default")]
    pub received: Option<f64>,
    #[serde(skip_serializing_if = "is_default")]
    pub started: Option<f64>,
    #[serde(skip_serializing_if = "is_default")]
    pub ended: Option<f64>,
    /// When it was over at the latest, if that is known from no event.
    #[serde(skip_serializing_if = "is_default")]
    pub ended_by: Option<f64>,
    pub state: State,
    #[serde(skip_serializing_if = "is_default")]
    pub exception: Option<String>,
}

impl Attempt {
    /// The time of its first event.
    pub fn begin(&self) -> f64 {
        self.received.or(self.started).or(self.ended).or(self.ended_by).unwrap_or_default()
    }

    fn is_open(&self) -> bool {
        matches!(self.state, State::Received | State::Started)
    }
}

/// A task. The fields that serde skips have columns; the others are stored as JSON.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Task {
    /// Its place in the history; 0 until it is stored.
    #[serde(skip)]
    pub seq: i64,
    #[serde(skip)]
    pub id: String,
    #[serde(skip)]
    pub name: Option<String>,
    #[serde(skip)]
    pub queue: Option<String>,
    #[serde(skip)]
    pub parent_id: Option<String>,
    #[serde(skip)]
    pub args: Option<String>,
    #[serde(skip)]
    pub kwargs: Option<String>,
    #[serde(skip)]
    pub result: Option<String>,
    #[serde(skip)]
    pub exception: Option<String>,
    /// The time of its last event.
    #[serde(skip)]
    pub at: f64,
    /// Whether the broker keeps its message.
    #[serde(skip)]
    pub is_kept: bool,
    /// When to look for an end that no event has reported.
    #[serde(skip)]
    pub check_at: Option<f64>,
    pub attempts: Vec<Attempt>,
    #[serde(skip_serializing_if = "is_default")]
    pub root_id: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub group_id: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub sent: Option<f64>,
    #[serde(skip_serializing_if = "is_default")]
    pub client: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub exchange: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub routing_key: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub eta: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub expires: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub runtime: Option<f64>,
    #[serde(skip_serializing_if = "is_default")]
    pub traceback: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub clock: Option<u64>,
    /// The task that an operator has sent in its place.
    #[serde(skip_serializing_if = "is_default")]
    pub retried_as: Option<String>,
    /// The failed task in whose place it was sent.
    #[serde(skip_serializing_if = "is_default")]
    pub retry_of: Option<String>,
    /// Whether its end is known from the result store instead of an event.
    #[serde(skip_serializing_if = "is_default")]
    pub is_from_store: bool,
    /// Whether the broker has ever kept its message.
    #[serde(skip_serializing_if = "is_default")]
    pub was_kept: bool,
    /// Whether its worker has said that it keeps the message if the task fails.
    #[serde(skip_serializing_if = "is_default")]
    pub is_kept_on_failure: bool,
    /// The app that its worker has stated.
    #[serde(skip_serializing_if = "is_default")]
    pub app: Option<String>,
    /// Whether its queue is only known as the single one of its worker.
    #[serde(skip_serializing_if = "is_default")]
    pub is_queue_inferred: bool,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// What an event has added to a task.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Step {
    /// The event was known.
    Repeated,
    /// `task-sent`, or an event of the app's own.
    Other,
    Received,
    /// With the seconds since it was due, and since the worker received it.
    Started {
        waited: Option<f64>,
        prefetched: Option<f64>,
    },
    /// With the seconds that it ran, if it has started.
    Ended {
        state: State,
        ran: Option<f64>,
    },
}

impl Task {
    /// The id of an event's task, if it has a valid one.
    pub fn id_in(event: &Event) -> Option<&str> {
        event.fields.get("uuid")?.as_str().filter(|id| (1..=MAX_NAME).contains(&id.len()))
    }

    pub fn state(&self) -> State {
        self.attempts.last().map_or(State::Pending, |attempt| attempt.state)
    }

    pub fn worker(&self) -> Option<&str> {
        self.attempts.last().map(|attempt| &*attempt.worker)
    }

    /// The last value of a time among its attempts.
    pub fn last(&self, time: impl Fn(&Attempt) -> Option<f64>) -> Option<f64> {
        self.attempts.iter().rev().find_map(time)
    }

    /// The class in the repr of its exception.
    pub fn exception_type(&self) -> Option<String> {
        let exception = self.exception.as_deref().filter(|_| self.state() != State::Succeeded)?;
        exception.trim_start_matches('<').split(['(', ':', ' ']).next().map(|class| cut(class, MAX_NAME))
    }

    pub fn eta_time(&self) -> Option<f64> {
        Some(time::parse(self.eta.as_deref()?)?.timestamp_micros() as f64 / 1e6)
    }

    pub fn apply(&mut self, event: &Event) -> Step {
        let step = match event.subject() {
            "sent" => self.on_sent(event),
            "received" => self.on_received(event),
            "started" => self.on_started(event),
            "succeeded" => self.on_ended(event, State::Succeeded),
            "failed" => self.on_ended(event, State::Failed),
            "retried" | "cancelled" => self.on_ended(event, State::Retrying),
            "revoked" => self.on_ended(event, State::Revoked),
            "rejected" => self.on_ended(event, State::Rejected),
            _ => Step::Other,
        };
        self.attempts.sort_by(|one, other| {
            (one.retries.cmp(&other.retries)).then(one.begin().total_cmp(&other.begin()))
        });
        if self.attempts.len() > MAX_ATTEMPTS {
            self.attempts.remove(1);
        }
        if event.timestamp >= self.at {
            (self.at, self.clock) = (event.timestamp, event.clock.or(self.clock));
        }
        step
    }

    /// Marks the attempts that a worker had begun before a time, and has not ended.
    pub fn abandon(&mut self, worker: &str, before: f64) {
        for attempt in self.attempts.iter_mut().filter(|attempt| attempt.is_open()) {
            if attempt.worker == worker && attempt.begin() < before {
                attempt.state = State::Unknown;
            }
        }
    }

    /// Ends it by other knowledge than an event. `text` is the repr of its result or its exception.
    pub fn end(&mut self, state: State, text: &str, traceback: Option<&str>) {
        if self.attempts.last().is_none_or(|attempt| attempt.ended.is_some()) {
            let retries = self.attempts.last().map_or(0, |attempt| attempt.retries);
            self.attempts.push(Attempt { retries, ended_by: Some(self.at), ..Attempt::default() });
        }
        self.attempts.iter_mut().rev().take(1).for_each(|attempt| attempt.state = state);
        *(if state == State::Succeeded { &mut self.result } else { &mut self.exception }) =
            Some(cut(text, MAX_TEXT));
        self.traceback = traceback.filter(|text| !text.is_empty()).map(|text| tail(text, MAX_TRACEBACK));
    }

    /// Takes the fields that `task-sent` and `task-received` have.
    pub fn describe(&mut self, fields: &Map) {
        let own = fields.get("celeriac").and_then(Value::as_map);
        let get = |name| own.and_then(|own| own.get(name)).or_else(|| fields.get(name));
        for (name, field, limit) in [
            ("name", &mut self.name, MAX_NAME),
            ("queue", &mut self.queue, MAX_NAME),
            ("app", &mut self.app, MAX_TEXT),
            ("root_id", &mut self.root_id, MAX_NAME),
            ("parent_id", &mut self.parent_id, MAX_NAME),
            ("group", &mut self.group_id, MAX_NAME),
            ("retry_of", &mut self.retry_of, MAX_NAME),
            ("exchange", &mut self.exchange, MAX_NAME),
            ("routing_key", &mut self.routing_key, MAX_NAME),
            ("eta", &mut self.eta, MAX_NAME),
            ("expires", &mut self.expires, MAX_NAME),
            ("args", &mut self.args, MAX_TEXT),
            ("kwargs", &mut self.kwargs, MAX_TEXT),
        ] {
            *field = text(get(name), limit).or(field.take());
        }
        self.queue.take_if(|queue| queue.is_empty());
        self.is_queue_inferred &= get("queue").is_none();
        if self.queue.is_none() {
            self.queue = text(fields.get(ONLY_QUEUE), MAX_NAME);
            self.is_queue_inferred = self.queue.is_some();
        }
        self.sent = own.and_then(|own| number(own.get("sent"))).or(self.sent);
    }

    fn on_sent(&mut self, event: &Event) -> Step {
        if self.sent.replace(event.timestamp) == Some(event.timestamp) {
            return Step::Repeated;
        }
        self.describe(&event.fields);
        self.client = Some(event.hostname.clone());
        Step::Other
    }

    fn on_received(&mut self, event: &Event) -> Step {
        let received = Some(event.timestamp);
        if self
            .attempts
            .iter()
            .any(|attempt| attempt.worker == event.hostname && attempt.received == received)
        {
            return Step::Repeated;
        }
        self.describe(&event.fields);
        let keeps = event.fields.get("celeriac").and_then(|own| own.as_map()?.get("keeps"));
        self.is_kept_on_failure = keeps == Some(&Value::Bool(true));
        let retries =
            event.fields.get("retries").and_then(Value::as_i64).and_then(|count| count.try_into().ok());
        // A worker whose pool has threads may send this event after the next one.
        let attempt = self.attempt(event, |attempt| {
            (attempt.received.is_none() && attempt.begin() >= event.timestamp).then_some(0)
        });
        (attempt.received, attempt.retries) = (received, retries.unwrap_or(0));
        Step::Received
    }

    fn on_started(&mut self, event: &Event) -> Step {
        let (started, sent, eta) = (Some(event.timestamp), self.sent, self.eta_time());
        if self.attempts.iter().any(|attempt| attempt.worker == event.hostname && attempt.started == started)
        {
            return Step::Repeated;
        }
        let attempt = self.attempt(event, |attempt| {
            (attempt.started.is_none() && attempt.ended.is_none_or(|ended| ended >= event.timestamp))
                .then_some(0)
        });
        attempt.started = started;
        if attempt.ended.is_none() {
            attempt.state = State::Started;
        }
        let since = |time: f64| (event.timestamp - time).max(0.0);
        // A retry has the send time of the first attempt, unless its worker has sent `task-sent`.
        let due = sent.filter(|_| attempt.retries == 0).or(attempt.received);
        let waited = due.map(|due| since(eta.map_or(due, |eta| eta.max(due))));
        Step::Started { waited, prefetched: attempt.received.map(since) }
    }

    fn on_ended(&mut self, event: &Event, state: State) -> Step {
        let ended = Some(event.timestamp);
        let is_same = |attempt: &Attempt| {
            attempt.worker == event.hostname && (attempt.ended, attempt.state) == (ended, state)
        };
        if self.attempts.iter().any(is_same) {
            return Step::Repeated;
        }
        // The next attempt may have started before this one reports its retry.
        let oldest = self
            .attempts
            .iter()
            .find(|attempt| attempt.worker == event.hostname && attempt.state == State::Started);
        let retried = oldest.filter(|_| state == State::Retrying).and_then(|attempt| attempt.started);
        let newest = self.attempts.last().map_or(0, |attempt| attempt.retries);
        let attempt = self.attempt(event, |attempt| match attempt.state {
            State::Started => Some(if attempt.started == retried { 4 } else { 3 }),
            _ if attempt.ended.is_none() => Some(if attempt.started.is_some() { 2 } else { 1 }),
            // Celery reports a failure after a rejection, and a revoked thread runs on.
            State::Rejected | State::Revoked => Some(0),
            _ => None,
        });
        let traceback = event.fields.get("traceback").and_then(Value::as_str);
        let exception = event.fields.get("exception").and_then(Value::as_str);
        let exception =
            exception.map(|text| cut(true_exception(text, traceback.unwrap_or_default()), MAX_TEXT));
        (attempt.ended, attempt.state) = (ended, state);
        attempt.exception = exception.as_deref().map(|exception| cut(exception, MAX_NAME));
        let runtime = number(event.fields.get("runtime"));
        let ran = runtime.or(attempt.started.map(|started| (event.timestamp - started).max(0.0)));
        if attempt.retries >= newest || self.exception.is_none() {
            self.exception = exception.or(self.exception.take());
            self.traceback = traceback.map(|text| tail(text, MAX_TRACEBACK)).or(self.traceback.take());
        }
        if state == State::Succeeded {
            (self.result, self.runtime) = (text(event.fields.get("result"), MAX_TEXT), runtime);
        }
        // If the store was read before this event, it knows better.
        if state == State::Failed && self.is_kept_on_failure && !self.was_kept {
            (self.is_kept, self.was_kept) = (true, true);
        }
        self.is_from_store &= !state.is_final();
        Step::Ended { state, ran }
    }

    /// The last attempt of the event's worker with the highest rank, or a new one.
    fn attempt(&mut self, event: &Event, rank: impl Fn(&Attempt) -> Option<u8>) -> &mut Attempt {
        let of_worker =
            self.attempts.iter().enumerate().filter(|(_, attempt)| attempt.worker == event.hostname);
        let best = of_worker.filter_map(|(index, attempt)| Some((rank(attempt)?, index))).max();
        let index = best.map_or(self.attempts.len(), |(_, index)| index);
        if best.is_none() {
            let retries = self.attempts.last().map_or(0, |attempt| attempt.retries);
            let worker = event.hostname.clone();
            self.attempts.push(Attempt { worker, retries, state: State::Received, ..Attempt::default() });
        }
        &mut self.attempts[index]
    }
}

fn text(value: Option<&Value>, limit: usize) -> Option<String> {
    match value? {
        Value::Null => None,
        Value::String(text) | Value::DateTime(text) => Some(cut(text, limit)),
        other => Some(cut(&repr::value(other), limit)),
    }
}

fn number(value: Option<&Value>) -> Option<f64> {
    value?.as_f64().filter(|number| (0.0..1e12).contains(number))
}
