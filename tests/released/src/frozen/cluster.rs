//! The exhaustive types of `celeriac-cluster`.

use std::sync::Arc;

use celeriac_cluster::{NodeId, gossip, heart, membership, mingle, state};

structs! {
    NodeId { 0: u64 }
    gossip::Config { hostname: String, pid: u32, interval: f64, heartbeat_interval: f64 }
    heart::Beat { kind: &'static str, fields: celeriac_protocol::Map }
    heart::Load { active: u64, processed: u64, loadavg: [f64; 3] }
    membership::Config {
        hostname: String, pid: u32, node: NodeId, incarnation: u64, heartbeat: Option<f64>,
        watchers: usize, beat: f64, seed: u64,
    }
    membership::Departure { hostname: Arc<str>, incarnation: u64, reason: membership::Reason }
    membership::Member {
        number: u64, hostname: Arc<str>, incarnation: u64, node: Option<NodeId>, pid: Option<i64>,
        freq: f64, sw_ident: Option<Arc<str>>, sw_ver: Option<Arc<str>>, sw_sys: Option<Arc<str>>,
    }
    membership::Status {
        lead: Option<Arc<str>>, leads: bool, term: u64, version: u64, digest: u64, watchers: Vec<Arc<str>>,
        size: usize,
    }
    membership::Subscriptions { events: bool, watchers: bool, lead: bool }
    membership::Time { steady: f64, wall: f64 }
    mingle::Synced { replied: usize, nodes: usize, errors: Vec<(String, mingle::MingleError)> }
    state::Drift { hostname: Arc<str>, timestamp: f64, local_received: f64 }
    state::Limits { tasks: usize, workers: usize, text: usize }
    state::Seen { change: state::Change, drift: Option<state::Drift> }
    membership::message::Beat {
        node: NodeId, hostname: Arc<str>, term: u64, seq: u64, interval: f64, version: u64, size: usize,
        digest: u64, watchers: Vec<NodeId>, sure: bool, revoked: u64, clock: u64,
    }
    membership::message::Change {
        node: NodeId, term: u64, version: u64, steps: Vec<membership::MemberChange>,
    }
    membership::message::Compare { node: NodeId, starts: bool, buckets: Vec<u64>, clock: u64 }
    membership::message::Elected { node: NodeId, id: String, leader: String, clock: u64 }
    membership::message::Revokes {
        buckets: Vec<usize>, ids: Vec<(String, f64)>, last: bool, strangers: bool, clock: u64,
    }
    membership::message::Snapshot {
        node: NodeId, term: u64, version: u64, members: Vec<Arc<membership::Member>>,
        departures: Vec<(u64, membership::Departure)>,
    }
    membership::message::Stand {
        node: NodeId, id: String, topic: String, clock: u64, name: String, again: bool,
    }
}

enums! {
    gossip::Action {
        Joined(Box<state::Worker>), Left(Box<state::Worker>), Lost(Box<state::Worker>),
        Drifted(state::Drift), Crowded { limit: usize },
        Publish { kind: &'static str, fields: celeriac_protocol::Map },
        Elected { id: String, leader: String, run: Option<(String, celeriac_protocol::Value)> },
        Expired(String), Refused(gossip::GossipError),
    }
    gossip::GossipError {
        Field { kind: &'static str, hostname: String, field: &'static str }, LongId(usize),
        TooManyElections,
    }
    gossip::Input {
        Event { routing_key: &str, event: &celeriac_protocol::Event }, Tick,
        Election { id: String, topic: String, action: celeriac_protocol::Value },
    }
    heart::Input { Start, Tick, Asked, Stop }
    membership::Action {
        Joined(Arc<membership::Member>), Left(Arc<membership::Member>), Lost(Arc<membership::Member>),
        Drifted(state::Drift), Twins(Arc<str>), Crowded { limit: usize }, Greet,
        Follows { lead: Arc<str>, term: u64 }, Listen(membership::Subscriptions),
        Send {
            key: membership::message::Key, message: Arc<membership::message::Message>, mandatory: bool,
        },
        Publish {
            hostname: Arc<str>, pid: Option<i64>, clock: Option<u64>, kind: &'static str,
            fields: celeriac_protocol::Map,
        },
        Announce, Elected { id: String, leader: String, run: Option<(String, celeriac_protocol::Value)> },
        Expired(String), Ignored(membership::MembershipError),
    }
    membership::Input {
        Connected(Option<&membership::message::Beat>), Listening, Event(&celeriac_protocol::Event),
        Message(&membership::message::Message), Returned, Accepted, Unblocked, Tick,
        Election { id: String, topic: String, action: celeriac_protocol::Value }, Leaving,
    }
    membership::MemberChange { Joined(Arc<membership::Member>), Gone(membership::Departure) }
    membership::MembershipError {
        Stale(&'static str), Stranger(&'static str), Term(u64),
        Field { kind: &'static str, hostname: String, field: &'static str }, LongId(usize),
        TooManyElections,
    }
    membership::Reason { Left, Lost }
    mingle::MingleError { Type { part: &'static str, wanted: &'static str, found: &'static str } }
    state::Change {
        Joined(Arc<str>), Heard(Arc<str>), Left(Arc<str>), TaskCreated(Arc<str>), TaskChanged(Arc<str>),
        Other,
    }
    membership::message::Key { Beat, Change, Lead, Watchers, Node(NodeId) }
    membership::message::Message {
        Beat(membership::message::Beat), Change(membership::message::Change),
        Snapshot(membership::message::Snapshot), Ask { node: NodeId }, Probe { node: NodeId },
        Compare(membership::message::Compare), Revokes(membership::message::Revokes),
        Delta { ids: Vec<(String, f64)> }, Stand(membership::message::Stand),
        Elected(membership::message::Elected),
    }
    membership::message::MessageError {
        NoDict(&'static str), Unknown, Field { kind: &'static str, field: &'static str },
    }
}
