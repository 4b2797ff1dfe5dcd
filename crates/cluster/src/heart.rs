//! When a worker sends heartbeats, and what they say (`celery/worker/heartbeat.py`).
//!
//! The *driver*, the code that does the I/O, hands in [`Input::Start`] when events can be sent, [`Input::Tick`] at
//! [`Heart::next_timeout`] and [`Input::Stop`] before events end, each with the current [`Load`], and publishes the
//! [`Beat`] that comes back. A beat that cannot be published at once has to be dropped, because it says that the worker
//! is alive now. After a lost connection the driver starts the heart again, which announces the worker again.

#[cfg(test)]
mod tests;

use celeriac_protocol::{Map, Value};

use crate::due::due;
use crate::node_id::NodeId;

/// Celery's interval between heartbeats, in seconds.
pub const INTERVAL: f64 = 2.0;
/// The accepted range of the interval, in seconds. It is finite, so that JSON can state it.
const INTERVALS: std::ops::RangeInclusive<f64> = 0.5..=1e9;
/// The `freq` in the answer to the control command `heartbeat` (`celery/worker/control.py`).
const ASKED_FREQ: i64 = 5;

/// The software's name in a worker's events.
pub const IDENT: &str = "celeriac";

#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Load {
    /// The number of running tasks.
    pub active: u64,
    /// The number of tasks accepted since the start.
    pub processed: u64,
    /// The system's load of the last 1, 5 and 15 minutes.
    pub loadavg: [f64; 3],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// Events can be sent: announce the worker.
    Start,
    /// The time that [`Heart::next_timeout`] stated has come.
    Tick,
    /// The control command `heartbeat` asks for an additional heartbeat.
    Asked,
    /// The worker stops, or events are switched off.
    Stop,
}

/// One event to publish.
#[derive(Debug, Clone, PartialEq)]
pub struct Beat {
    /// `worker-online`, `worker-heartbeat` or `worker-offline`.
    pub kind: &'static str,
    /// Its fields, in Celery's order.
    pub fields: Map,
}

/// A worker's heartbeat timer.
#[derive(Debug, Clone)]
pub struct Heart {
    interval: f64,
    incarnation: u64,
    node: Option<NodeId>,
    last: Option<f64>,
}

impl Heart {
    /// A stopped heart that will beat every `interval` seconds, but at most twice a second. NaN and
    /// intervals of 0 or less mean Celery's 2 seconds.
    ///
    /// `incarnation` is the start of this process in milliseconds since 1970, which distinguishes it from
    /// earlier ones with its hostname.
    pub fn new(interval: f64, incarnation: u64) -> Self {
        let interval =
            if interval > 0.0 { interval.clamp(*INTERVALS.start(), *INTERVALS.end()) } else { INTERVAL };
        Heart { interval, incarnation, node: None, last: None }
    }

    /// Sets the id under which the worker gets messages of celeriac's gossip, if it does. Heartbeats announce this id.
    pub fn set_node(&mut self, node: Option<NodeId>) {
        self.node = node;
    }

    pub fn incarnation(&self) -> u64 {
        self.incarnation
    }

    /// Seconds between heartbeats.
    pub fn interval(&self) -> f64 {
        self.interval
    }

    /// When [`Input::Tick`] is due, in seconds; `None` while the heart is stopped.
    pub fn next_timeout(&self) -> Option<f64> {
        Some(self.last? + self.interval)
    }

    /// Handles an input at `now`, in seconds, and returns the event to publish.
    ///
    /// Heartbeats that were missed because the machine slept or the worker stalled are skipped: one is sent,
    /// and the next one follows in the old rhythm.
    pub fn handle(&mut self, input: Input, load: Load, now: f64) -> Option<Beat> {
        match input {
            Input::Start => {
                self.last = Some(now);
                Some(self.beat("worker-online", load))
            }
            Input::Tick => {
                let last = self.last?;
                if !due(last, self.interval, now) {
                    return None;
                }
                self.last = Some(self.latest_due(last, now));
                Some(self.beat("worker-heartbeat", load))
            }
            Input::Asked => {
                let freq = ("freq", Value::Int(ASKED_FREQ));
                let fields = std::iter::once(freq).chain(self.software()).collect();
                Some(Beat { kind: "worker-heartbeat", fields })
            }
            Input::Stop => {
                self.last.take()?;
                Some(self.beat("worker-offline", load))
            }
        }
    }

    /// The latest time up to `now` at which a heartbeat was scheduled, or `now` if the clock was set back.
    fn latest_due(&self, last: f64, now: f64) -> f64 {
        if now < last {
            return now;
        }
        // Without the margin, a rounding error could make the heartbeat that is sent now due again.
        let beats = ((now - last) / self.interval + 1e-6).floor().max(1.0);
        last + beats * self.interval
    }

    fn beat(&self, kind: &'static str, load: Load) -> Beat {
        // Two decimals, rounded up, as `celery/utils/sysinfo.py` does.
        let loadavg = load.loadavg.map(|load| Value::Float((load * 100.0).ceil() / 100.0));
        let fields = [
            ("freq", self.interval.into()),
            ("active", load.active.into()),
            ("processed", load.processed.into()),
            ("loadavg", Value::List(loadavg.into())),
        ];
        Beat { kind, fields: fields.into_iter().chain(self.software()).collect() }
    }

    /// The software's fields. Python sets each field as an attribute of its worker object, where a name like
    /// `alive` or `id` breaks it. That is why all fields that only celeriac has are in one dict.
    fn software(&self) -> [(&'static str, Value); 4] {
        let node = self.node.map(|node| ("node", node.to_string().into()));
        let own: Map = [("started", self.incarnation.into())].into_iter().chain(node).collect();
        [
            ("sw_ident", IDENT.into()),
            ("sw_ver", env!("CARGO_PKG_VERSION").into()),
            ("sw_sys", system().into()),
            (IDENT, own.into()),
        ]
    }
}

/// The operating system, as Python's `platform.system()` names it.
pub(crate) fn system() -> &'static str {
    match std::env::consts::OS {
        "linux" => "Linux",
        "macos" => "Darwin",
        "windows" => "Windows",
        "freebsd" => "FreeBSD",
        other => other,
    }
}
