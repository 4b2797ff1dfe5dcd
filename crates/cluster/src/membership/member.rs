//! One member of the cluster, and how members come and go. The *roster* is the leader's list of members.

use std::sync::Arc;

use celeriac_protocol::{Event, Map, Value};

use super::limits::{INTERVALS, MAX_COUNT, MAX_HOSTNAME, MAX_TEXT};
use crate::heart;
use crate::node_id::NodeId;
use crate::state::Worker;

/// A worker of the cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct Member {
    /// Its place in the roster. Lower numbers joined earlier.
    pub number: u64,
    /// Its node's name.
    pub hostname: Arc<str>,
    /// Distinguishes processes with the same hostname: a celeriac worker's start in milliseconds since 1970,
    /// a Python worker's process id.
    pub incarnation: u64,
    /// Its random id on the exchange of celeriac's gossip. A worker without one, such as Python's, never is a watcher.
    pub node: Option<NodeId>,
    /// Its process id.
    pub pid: Option<i64>,
    /// Seconds between its heartbeats, between 0.5 and a day.
    pub freq: f64,
    /// Its software: `py-celery`, `celeriac`.
    pub sw_ident: Option<Arc<str>>,
    /// The software's version.
    pub sw_ver: Option<Arc<str>>,
    /// Its operating system.
    pub sw_sys: Option<Arc<str>>,
}

/// A change of one member, which raises the roster's version by one.
#[derive(Debug, Clone, PartialEq)]
pub enum MemberChange {
    /// A worker joined, or came back under its hostname with another incarnation or number.
    Joined(Arc<Member>),
    /// A member left or was lost.
    Gone(Departure),
}

/// The end of a member.
#[derive(Debug, Clone, PartialEq)]
pub struct Departure {
    pub hostname: Arc<str>,
    pub incarnation: u64,
    pub reason: Reason,
}

/// Why a member is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// It announced that it stops.
    Left,
    /// Its heartbeats stopped.
    Lost,
}

impl Member {
    /// The sender of an event, not numbered yet. `None` when its hostname is empty or too long for a message.
    pub(super) fn from_event(event: &Event) -> Option<Self> {
        if event.hostname.is_empty() || event.hostname.len() > MAX_HOSTNAME {
            return None;
        }
        let text = |key| {
            let text = event.fields.get(key)?.as_str()?;
            (text.len() <= MAX_TEXT).then(|| Arc::from(text))
        };
        let node = celeriac(event).and_then(|own| own.get("node")?.as_str()).and_then(NodeId::parse);
        Some(Member {
            number: 0,
            hostname: event.hostname.as_str().into(),
            incarnation: incarnation(event),
            node: node.filter(|_| start_time(event).is_some()),
            pid: event.pid,
            freq: heartbeat_interval(event).unwrap_or(heart::INTERVAL),
            sw_ident: text("sw_ident"),
            sw_ver: text("sw_ver"),
            sw_sys: text("sw_sys"),
        })
    }

    /// Whether a departure is about this process.
    pub(super) fn is_gone_by(&self, departure: &Departure) -> bool {
        self.hostname == departure.hostname && self.incarnation == departure.incarnation
    }

    /// Whether this process certainly started later than another one with its hostname. Only the incarnations
    /// of celeriac's workers can be compared.
    pub(super) fn started_after(&self, other: &Member) -> bool {
        self.node.is_some() && other.node.is_some() && self.incarnation > other.incarnation
    }

    /// The member in the form that monitors and callbacks receive, last heard of at `heard`.
    pub fn to_worker(&self, heard: f64) -> Worker {
        let mut worker = Worker::new(self.hostname.clone());
        let text = |text: &Option<Arc<str>>| text.as_deref().map(Box::from);
        worker.pid = self.pid;
        worker.freq = self.freq;
        worker.heartbeats = vec![heard];
        worker.sw_ident = text(&self.sw_ident);
        worker.sw_ver = text(&self.sw_ver);
        worker.sw_sys = text(&self.sw_sys);
        if let Some(node) = self.node {
            let own = [("started", self.incarnation.into()), ("node", Value::from(node.to_string()))];
            worker.celeriac = Some(Map::from_iter(own));
        }
        worker
    }
}

/// Distinguishes the process that sent an event from others with its hostname.
pub(super) fn incarnation(event: &Event) -> u64 {
    start_time(event).or_else(|| event.pid.and_then(|pid| u64::try_from(pid).ok())).unwrap_or_default()
}

/// When a celeriac worker started, in milliseconds since 1970. Python's workers do not state it.
pub(super) fn start_time(event: &Event) -> Option<u64> {
    let started = celeriac(event)?.get("started")?.as_i64()?;
    u64::try_from(started).ok().filter(|started| *started <= MAX_COUNT)
}

/// The interval of heartbeats that an event states. An event without `active` is the answer to the control command
/// `heartbeat`. Its `freq` is always 5, so it is ignored.
pub(super) fn heartbeat_interval(event: &Event) -> Option<f64> {
    event.fields.get("active")?;
    let freq = event.fields.get("freq")?.as_f64().filter(|freq| !freq.is_nan())?;
    Some(freq.clamp(*INTERVALS.start(), *INTERVALS.end()))
}

fn celeriac(event: &Event) -> Option<&Map> {
    event.fields.get(heart::IDENT)?.as_map()
}
