//! Classic gossip (`celery/worker/consumer/gossip.py`): every worker listens to the events of all others, as
//! Celery's own workers do. [`membership`](crate::membership) is the alternative whose cost is linear.
//!
//! The *driver*, the code that does the I/O for this state machine, binds a queue to `worker.#` of the event exchange,
//! whose messages live for [`Config::heartbeat_interval`]. It hands in each event with its routing key, [`Input::Tick`]
//! at [`Gossip::next_timeout`], and [`Input::Election`] when the control command `election` arrives. It carries out the
//! [`Action`]s in their order. All events have to be published on one channel, and each takes its clock from the same
//! [`LamportClock`] when it is published; otherwise elections have more than one winner.
//!
//! A worker is lost when its heartbeats stop for longer than [`Worker::heartbeat_expires`] allows. After a
//! reconnect, workers that were not heard since have time to reconnect as well.
//!
//! All times are wall clock, in seconds.

mod action;
mod election;
mod members;
mod round;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use celeriac_protocol::Event;
use celeriac_protocol::clock::LamportClock;

pub use action::{Action, GossipError, Input};

use crate::due::due;
use crate::elect_event;
use crate::reconnect_grace::ReconnectGrace;
use crate::state::Worker;
use election::Elections;
use members::Members;

/// The most members that are remembered, as in Celery.
const MAX_MEMBERS: usize = 5_000;

/// This worker, and Celery's two intervals.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    pub hostname: String,
    pub pid: u32,
    /// Seconds between two checks for lost members.
    pub interval: f64,
    /// Seconds for which an event may wait in our queue. The driver applies it.
    pub heartbeat_interval: f64,
}

impl Config {
    /// Celery's intervals.
    pub fn new(hostname: impl Into<String>, pid: u32) -> Self {
        Config { hostname: hostname.into(), pid, interval: 5.0, heartbeat_interval: 2.0 }
    }
}

#[derive(Debug)]
pub struct Gossip {
    config: Config,
    clock: Arc<LamportClock>,
    members: Members,
    elections: Elections,
    /// When the members were last checked.
    checked: f64,
    reconnect_grace: ReconnectGrace,
    /// The timestamp of the last of this worker's own events that came back from the broker.
    echo: Option<f64>,
    /// Whether the warning about more than [`MAX_MEMBERS`] workers was given.
    has_reported_crowd: bool,
}

impl Gossip {
    /// A worker that has heard nobody yet. `clock` is the one by which its events are stamped.
    pub fn new(config: Config, clock: Arc<LamportClock>, now: f64) -> Self {
        let elections = Elections::new(&config.hostname, config.pid);
        Gossip {
            config,
            clock,
            members: Members::new(MAX_MEMBERS),
            elections,
            checked: now,
            reconnect_grace: ReconnectGrace::default(),
            echo: None,
            has_reported_crowd: false,
        }
    }

    /// Handles an input, and returns what the driver has to do, in this order.
    pub fn handle(&mut self, input: Input<'_>, now: f64) -> Vec<Action> {
        let mut actions = Vec::new();
        match input {
            Input::Event { routing_key, event } => {
                if let Err(error) = self.on_message(routing_key, event, now, &mut actions) {
                    actions.push(Action::Refused(error));
                }
            }
            Input::Tick => self.tick(now, &mut actions),
            Input::Election { id, topic, action } => {
                self.elections.stand(id, topic, action, &self.members, now, &mut actions)
            }
        }
        actions
    }

    /// When [`Input::Tick`] is due, in seconds.
    pub fn next_timeout(&self) -> Option<f64> {
        let check = self.checked + self.config.interval;
        Some(self.elections.next_timeout().map_or(check, |timeout| timeout.min(check)))
    }

    /// Goes on after a reconnect. Workers that were not heard since may still be reconnecting.
    pub fn resume(&mut self, now: f64) {
        self.reconnect_grace.reconnect(now, /* away */ now - self.checked);
        self.checked = now;
    }

    /// The other workers that are known. Those heard last come first.
    pub fn members(&self) -> impl Iterator<Item = &Worker> {
        self.members.iter()
    }

    fn on_message(
        &mut self,
        routing_key: &str,
        event: &Event,
        now: f64,
        actions: &mut Vec<Action>,
    ) -> Result<(), GossipError> {
        if routing_key.split('.').next() == Some("task") {
            return Ok(());
        }
        let is_own = event.hostname == self.config.hostname;
        match event.clock.filter(|_| !is_own) {
            Some(clock) => self.clock.adjust(clock),
            None => self.clock.forward(),
        };
        match routing_key {
            "worker.elect" => {
                let (id, candidacy) = elect_event::candidacy(event)?;
                self.elections.on_elect(id, &event.hostname, candidacy, &self.members, now, actions);
            }
            "worker.elect.ack" => {
                let id = elect_event::election_id("worker-elect-ack", event)?;
                self.elections.on_ack(id, &event.hostname, &self.members, now, actions);
            }
            _ if event.group() == "worker" => self.on_worker(event, is_own, now, actions),
            _ => {}
        }
        Ok(())
    }

    fn on_worker(&mut self, event: &Event, is_own: bool, now: f64, actions: &mut Vec<Action>) {
        let is_online = event.subject() == "online";
        let is_offline = event.subject() == "offline";
        // A worker that comes online may have restarted, so its earlier process is gone too.
        if is_online || is_offline {
            self.elections.on_gone(&event.hostname);
        }
        if is_own {
            // Another worker with our hostname may have another clock.
            if event.pid == Some(self.config.pid.into()) {
                self.echo = Some(event.timestamp);
            }
            return;
        }
        if is_offline {
            let known = self.members.remove(&event.hostname);
            let mut worker = known.unwrap_or_else(|| Worker::new(event.hostname.as_str()));
            worker.update(event, now, /* lag */ 0.0);
            actions.push(Action::Left(Box::new(worker)));
        } else {
            self.heard(event, now, actions);
        }
        if is_online || is_offline {
            self.elections.update(&self.members, now, actions);
        }
    }

    fn heard(&mut self, event: &Event, now: f64, actions: &mut Vec<Action>) {
        let change = self.members.update(event, now, self.lag(now));
        actions.extend(change.drift.map(Action::Drifted));
        if change.crowded && !self.has_reported_crowd {
            self.has_reported_crowd = true;
            actions.push(Action::Crowded { limit: MAX_MEMBERS });
        }
        let joined = self.members.get(&event.hostname).filter(|_| change.joined);
        actions.extend(joined.map(|worker| Action::Joined(Box::new(worker.clone()))));
    }

    /// The most seconds for which an event that arrives now has waited in our queue: it was queued after `echo`.
    fn lag(&self, now: f64) -> f64 {
        self.echo.map_or(0.0, |sent| (now - sent).max(0.0))
    }

    fn tick(&mut self, now: f64, actions: &mut Vec<Action>) {
        if due(self.checked, self.config.interval, now) {
            self.checked = now;
            let grace = self.reconnect_grace;
            let may_return = |worker: &Worker| {
                grace.is_running(now) && worker.heartbeats.last().is_none_or(|heard| *heard < grace.since())
            };
            for worker in self.members.remove_dead(now, may_return) {
                self.elections.on_gone(&worker.hostname);
                actions.push(Action::Lost(Box::new(worker)));
            }
        }
        self.elections.update(&self.members, now, actions);
    }
}
