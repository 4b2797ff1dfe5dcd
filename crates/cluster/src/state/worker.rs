use std::sync::Arc;

use celeriac_protocol::{Event, Map, Value};

/// A worker is [`alive`](Worker::alive) until this many percent of its heartbeat interval have passed without
/// an event (`HEARTBEAT_EXPIRE_WINDOW`). Monitors and classic gossip use this.
const EXPIRE_WINDOW: f64 = 200.0;
/// The number of heartbeats that are remembered (`heartbeat_max`).
const HEARTBEATS: usize = 4;
/// Clocks may differ by this many seconds without a warning (`HEARTBEAT_DRIFT_MAX`).
const DRIFT_MAX: f64 = 16.0;
/// The heartbeat interval in seconds until the worker has stated one.
const FREQ: f64 = 60.0;
/// The accepted range of heartbeat intervals, in seconds. Outside it, a worker would be lost at once or never.
const FREQS: std::ops::RangeInclusive<f64> = 0.1..=86_400.0;
/// The most bytes of a name or version.
const MAX_TEXT: usize = 255;
/// The most bytes, roughly, of the fields that only celeriac workers have.
const MAX_EXTRA: usize = 4096;

/// A worker, as its events describe it (`Worker` of `celery/events/state.py`).
///
/// Only these fields are kept. In Celery, a field with an unexpected name can hide an attribute.
#[derive(Debug, Clone, PartialEq)]
pub struct Worker {
    /// The node's name.
    pub hostname: Arc<str>,
    /// Its process id.
    pub pid: Option<i64>,
    /// The interval of its heartbeats in seconds, between 0.1 and a day.
    pub freq: f64,
    /// When its last events arrived, in seconds since 1970 by our clock, oldest first; at most four.
    pub heartbeats: Vec<f64>,
    /// Its logical clock.
    pub clock: u64,
    /// The number of running tasks.
    pub active: Option<u64>,
    /// The number of tasks that it has accepted since its start.
    pub processed: Option<u64>,
    /// The load of its machine over 1, 5 and 15 minutes.
    pub loadavg: Option<[f64; 3]>,
    /// Its software: `py-celery`, `celeriac`.
    pub sw_ident: Option<Box<str>>,
    /// The software's version.
    pub sw_ver: Option<Box<str>>,
    /// Its operating system.
    pub sw_sys: Option<Box<str>>,
    /// The fields that only celeriac workers have, as received; at most about 4 kB.
    pub celeriac: Option<Map>,
    has_reported_drift: bool,
}

/// The clocks of a worker's machine and of ours differ.
#[derive(Debug, Clone, PartialEq)]
pub struct Drift {
    /// The worker.
    pub hostname: Arc<str>,
    /// When it sent the event, in seconds since 1970 by its clock.
    pub timestamp: f64,
    /// When it arrived by our clock, minus the time that it may have waited in our queue.
    pub local_received: f64,
}

impl Drift {
    /// The difference in whole seconds.
    pub fn seconds(&self) -> f64 {
        (self.local_received.trunc() - self.timestamp.trunc()).abs()
    }
}

impl Default for Worker {
    /// A worker without a name or any events.
    fn default() -> Self {
        Worker::new("")
    }
}

impl Worker {
    /// A worker without any events.
    pub fn new(hostname: impl Into<Arc<str>>) -> Self {
        Worker {
            hostname: hostname.into(),
            pid: None,
            freq: FREQ,
            heartbeats: Vec::new(),
            clock: 0,
            active: None,
            processed: None,
            loadavg: None,
            sw_ident: None,
            sw_ver: None,
            sw_sys: None,
            celeriac: None,
            has_reported_drift: false,
        }
    }

    /// Applies one of its `worker-*` events, received at `local_received`, in seconds since 1970, after
    /// waiting in our queue for at most `lag` seconds.
    ///
    /// Returns the first drift of its clock that deserves a warning. Fields with a wrong type are ignored.
    pub fn update(&mut self, event: &Event, local_received: f64, lag: f64) -> Option<Drift> {
        self.pid = event.pid.or(self.pid);
        self.clock = event.clock.unwrap_or(self.clock);
        for (key, value) in event.fields.iter() {
            match key {
                "freq" => self.freq = freq(value).unwrap_or(self.freq),
                "active" => self.active = count(value).or(self.active),
                "processed" => self.processed = count(value).or(self.processed),
                "loadavg" => self.loadavg = loadavg(value).or(self.loadavg),
                "sw_ident" => set(&mut self.sw_ident, value),
                "sw_ver" => set(&mut self.sw_ver, value),
                "sw_sys" => set(&mut self.sw_sys, value),
                "celeriac" if size(value) <= MAX_EXTRA => self.celeriac = value.as_map().cloned(),
                _ => {}
            }
        }
        if event.subject() == "offline" {
            self.heartbeats.clear();
            return None;
        }
        self.heard(event.timestamp, local_received, lag)
    }

    /// Records that any event has shown it alive. Returns the drift of its clock the first time that this is too large.
    pub(super) fn heard(&mut self, timestamp: f64, local_received: f64, lag: f64) -> Option<Drift> {
        if self.heartbeats.len() >= HEARTBEATS {
            self.heartbeats.remove(0);
        }
        let place = self.heartbeats.partition_point(|heartbeat| *heartbeat <= local_received);
        self.heartbeats.insert(place, local_received);
        if self.has_reported_drift {
            return None;
        }
        // Up to `lag` seconds of a delay may be time in our queue, which is no drift. A future timestamp is all drift.
        let late = local_received - timestamp;
        let local_received = if late > 0.0 { timestamp + (late - lag).max(0.0) } else { local_received };
        let drift = Drift { hostname: self.hostname.clone(), timestamp, local_received };
        self.has_reported_drift = drift.seconds() > DRIFT_MAX;
        self.has_reported_drift.then_some(drift)
    }

    /// When it is lost unless another event arrives, in seconds since 1970; `None` when it is offline.
    pub fn heartbeat_expires(&self) -> Option<f64> {
        self.heartbeats.last().map(|last| last + self.freq * EXPIRE_WINDOW / 100.0)
    }

    /// Whether it is neither offline nor lost.
    pub fn alive(&self, now: f64) -> bool {
        self.heartbeat_expires().is_some_and(|expires| now < expires)
    }

    /// `HOSTNAME.PID`, which decides between workers with equal clocks.
    pub fn id(&self) -> String {
        let pid = self.pid.map_or("None".to_owned(), |pid| pid.to_string());
        format!("{}.{pid}", self.hostname)
    }
}

fn freq(value: &Value) -> Option<f64> {
    let freq = value.as_f64().filter(|freq| !freq.is_nan())?;
    Some(freq.clamp(*FREQS.start(), *FREQS.end()))
}

fn count(value: &Value) -> Option<u64> {
    value.as_i64().and_then(|count| u64::try_from(count).ok())
}

fn loadavg(value: &Value) -> Option<[f64; 3]> {
    let mut load = [0.0; 3];
    let values = value.as_list().filter(|values| values.len() == load.len())?;
    for (load, value) in load.iter_mut().zip(values) {
        *load = value.as_f64().filter(|load| load.is_finite())?;
    }
    Some(load)
}

/// Sets a text field. Heartbeats repeat these texts, so that most of the time nothing has to be allocated.
fn set(field: &mut Option<Box<str>>, value: &Value) {
    if let Some(text) = value.as_str()
        && text.len() <= MAX_TEXT
        && field.as_deref() != Some(text)
    {
        *field = Some(text.into());
    }
}

/// The approximate size of a value in bytes.
fn size(value: &Value) -> usize {
    size_of::<Value>()
        + match value {
            Value::List(items) => items.iter().map(size).sum(),
            Value::Map(map) => map.iter().map(|(key, value)| key.len() + size(value)).sum(),
            Value::Bytes(bytes) => bytes.len(),
            Value::String(text)
            | Value::BigInt(text)
            | Value::DateTime(text)
            | Value::Date(text)
            | Value::Time(text)
            | Value::Decimal(text)
            | Value::Uuid(text) => text.len(),
            Value::Null | Value::Bool(_) | Value::Int(_) | Value::Float(_) => 0,
        }
}
