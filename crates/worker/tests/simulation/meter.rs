//! The capacity of a fleet's broker, and what the workers cost.
//!
//! The broker serves one request after another. Its speed is in proportion to the fleet, so that ten workers crowd it as
//! much as a thousand.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use celeriac_broker::{Address, Topology};
use celeriac_protocol::Message;
use tokio::time::Instant;

use super::plan::Time;
use super::system;

/// What the broker of 1,000 workers needs. A joint start takes it about 30 s.
const CONNECTION: Duration = Duration::from_millis(4);
const DECLARATION: Duration = Duration::from_millis(1);
const REQUEST: Duration = Duration::from_micros(100);
const DELIVERY: Duration = Duration::from_micros(30);
const KILOBYTE: Duration = Duration::from_micros(2);
const ROUND_TRIP: Duration = Duration::from_millis(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cost {
    Requests,
    Deliveries,
    /// Those of the bodies that are sent and delivered, without the news.
    Kilobytes,
    /// The bytes that tell each worker who has come or gone, and ask it about the tasks of the dead.
    News,
    Connections,
    WakeUps,
}

/// The sums of all workers, by the kind of request or message.
pub type Costs = BTreeMap<(Cost, String), f64>;

#[derive(Clone, Copy)]
pub enum Request<'a> {
    Connect,
    Declare(&'a Topology),
    Publish(&'a Message),
    /// So many bytes of the kept revokes.
    Read(usize),
    Other(&'static str),
}

#[derive(Debug, Default)]
pub struct Meter(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    costs: Costs,
    /// The factor of all times. Without one, the capacity has no limit.
    slowness: f64,
    lag: Duration,
    accepts_all: bool,
    busy_until: Option<Instant>,
    /// When each process was last awake.
    awake: HashMap<usize, Time>,
    /// The last step of the clock whose cause is known.
    explained: u64,
}

impl Meter {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub fn limit_for(&self, workers: usize) {
        self.state().slowness = 1000.0 / workers as f64;
    }

    /// From now on, each request waits so much longer.
    pub fn lag(&self, lag: Duration) {
        self.state().lag = lag;
    }

    /// From now on, the broker returns no message, as with an alternate exchange.
    pub fn accept_all(&self) {
        self.state().accepts_all = true;
    }

    pub fn accepts_all(&self) -> bool {
        self.state().accepts_all
    }

    pub fn freeze(&self, length: Duration) {
        self.state().busy_until = Some(Instant::now() + length);
    }

    /// The costs since the last call.
    pub fn take(&self) -> Costs {
        self.explain_step();
        std::mem::take(&mut self.state().costs)
    }

    /// Returns when the answer arrives. RabbitMQ takes a request for each exchange, queue and binding.
    pub fn request(&self, request: Request<'_>) -> Instant {
        let mut state = self.state();
        let time = match request {
            Request::Connect => {
                state.add(Cost::Connections, "opened", 1.0);
                CONNECTION
            }
            Request::Declare(Topology { exchanges, queues, bindings }) => {
                let parts =
                    [("exchange", exchanges.len()), ("queue", queues.len()), ("binding", bindings.len())];
                parts.iter().for_each(|(kind, count)| state.add(Cost::Requests, kind, *count as f64));
                parts.iter().map(|(_, count)| DECLARATION * *count as u32).sum()
            }
            Request::Publish(message) => REQUEST + state.carry(Cost::Requests, message),
            Request::Read(bytes) => {
                state.add(Cost::Requests, "kept revokes", 1.0);
                state.add(Cost::Kilobytes, "kept revokes", bytes as f64 / 1000.0);
                REQUEST + KILOBYTE * (bytes / 1000) as u32
            }
            Request::Other(kind) => {
                state.add(Cost::Requests, kind, 1.0);
                REQUEST
            }
        };
        state.work(time) + state.lag + ROUND_TRIP
    }

    /// It delays the later requests.
    pub fn deliver(&self, message: &Message) {
        let mut state = self.state();
        let time = DELIVERY + state.carry(Cost::Deliveries, message);
        state.work(time);
    }

    /// All that a process does in one millisecond is one wake-up.
    pub fn wake(&self, process: usize) {
        self.explain_step();
        let mut state = self.state();
        if state.awake.insert(process, system::now()) != Some(system::now()) {
            state.add(Cost::WakeUps, "seen", 1.0);
        }
    }

    /// Says that this step of the clock has a known cause. The steps without one are the timers of spawned tasks, whose
    /// worker tokio does not tell. Only a small fleet leaves the clock enough free steps to show them all.
    pub fn explain_step(&self) {
        let (mut state, step) = (self.state(), system::steps());
        let unseen = step.saturating_sub(std::mem::replace(&mut state.explained, step) + 1);
        state.add(Cost::WakeUps, "other timers", unseen as f64);
    }
}

impl State {
    fn add(&mut self, cost: Cost, kind: &str, amount: f64) {
        if amount > 0.0 {
            *self.costs.entry((cost, kind.to_owned())).or_default() += amount;
        }
    }

    /// Counts a message, and returns the time for its bytes.
    fn carry(&mut self, cost: Cost, message: &Message) -> Duration {
        let (kind, bytes) = (message.properties.kind.as_deref().unwrap_or("task"), message.body.len());
        self.add(cost, kind, 1.0);
        match kind {
            "snapshot" | "change" | "query_task" => self.add(Cost::News, kind, bytes as f64),
            _ => self.add(Cost::Kilobytes, kind, bytes as f64 / 1000.0),
        }
        // The machine's load changes the length of a heartbeat, and must not change the course of a play.
        KILOBYTE * (bytes / 1000) as u32
    }

    /// Returns when the work is done.
    fn work(&mut self, time: Duration) -> Instant {
        let start = self.busy_until.map_or(Instant::now(), |until| until.max(Instant::now()));
        *self.busy_until.insert(start + time.mul_f64(self.slowness))
    }
}

/// Writes the kind of a worker's message into a property that workers do not read.
pub fn label(address: &Address, message: &mut Message) {
    let has = |header| message.headers.get(header).is_some();
    let start = String::from_utf8_lossy(&message.body[..message.body.len().min(60)]);
    let words: Vec<_> = start.split('"').skip(1).step_by(2).collect();
    let kind = match words[..] {
        _ if address.routing_key.starts_with("worker.") => address.routing_key.clone(),
        _ if has("ticket") => "reply".to_owned(),
        _ if has("roster") => "snapshot".to_owned(),
        _ if has("compression") && address.exchange.is_empty() => "log.record".to_owned(),
        _ if has("compression") => "change".to_owned(),
        ["type" | "method", kind, ..] => kind.to_owned(),
        [entry, ..] => format!("log.{entry}"),
        [] => "unknown".to_owned(),
    };
    message.properties.kind = Some(kind);
}
