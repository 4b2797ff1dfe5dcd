//! What every component of the membership protocol can use while its state machine handles one input.

use std::sync::Arc;

use celeriac_protocol::clock::LamportClock;
use celeriac_protocol::revoked::Revoked;

use super::action::Action;
use super::config::{Config, Time};
use super::limits::INTERVALS;
use super::member::Member;
use super::message::{Key, Message};
use super::random::Random;
use crate::heart;
use crate::node_id::NodeId;

/// This worker.
#[derive(Debug)]
pub(super) struct LocalNode {
    pub(super) config: Config,
    pub(super) hostname: Arc<str>,
    /// The logical clock that stamps this worker's events.
    pub(super) clock: Arc<LamportClock>,
    pub(super) random: Random,
}

impl LocalNode {
    pub(super) fn new(config: Config, clock: Arc<LamportClock>) -> Self {
        LocalNode {
            hostname: config.hostname.as_str().into(),
            clock,
            random: Random::new(config.seed),
            config,
        }
    }

    pub(super) fn id(&self) -> NodeId {
        self.config.node
    }

    /// Seconds between this worker's heartbeats.
    pub(super) fn heartbeat_interval(&self) -> f64 {
        let interval = self.config.heartbeat.unwrap_or(heart::INTERVAL);
        interval.clamp(*INTERVALS.start(), *INTERVALS.end())
    }

    /// This worker as an entry of the leader's list of members, which is ordered by `number`.
    pub(super) fn to_member(&self, number: u64) -> Member {
        Member {
            number,
            hostname: self.hostname.clone(),
            incarnation: self.config.incarnation,
            node: Some(self.config.node),
            pid: Some(self.config.pid.into()),
            freq: self.heartbeat_interval(),
            sw_ident: Some(heart::IDENT.into()),
            sw_ver: Some(env!("CARGO_PKG_VERSION").into()),
            sw_sys: Some(heart::system().into()),
        }
    }
}

/// The surroundings of one input: who we are, what time it is, what is revoked, and the actions that follow.
#[derive(Debug)]
pub(super) struct Context<'a> {
    pub(super) local: Arc<LocalNode>,
    pub(super) now: Time,
    /// The revocations that this worker knows. What others send is added to them.
    pub(super) revoked: &'a mut Revoked,
    /// The actions so far, in the order in which the driver has to carry them out.
    pub(super) actions: Vec<Action>,
}

impl Context<'_> {
    /// A random number of at least 0 and less than `end`.
    pub(super) fn random(&self, end: f64) -> f64 {
        self.local.random.below(end)
    }

    pub(super) fn act(&mut self, action: Action) {
        self.actions.push(action);
    }

    pub(super) fn send(&mut self, key: Key, message: Message) {
        self.act(Action::send(key, message));
    }
}
