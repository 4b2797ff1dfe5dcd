//! The exhaustive types of `celeriac`.

use std::time::Duration;

use celeriac::{ControlError, ResultError, cluster, control, events, extract};

structs! {
    cluster::Roster {
        term: u64, version: u64, lead: celeriac_cluster::NodeId,
        members: Vec<celeriac_cluster::membership::Member>,
    }
    control::AddConsumer {
        exchange: Option<String>, exchange_type: Option<String>, routing_key: Option<String>,
        options: celeriac_protocol::Map,
    }
    control::BroadcastOptions {
        destination: Vec<String>, pattern: Option<(String, String)>, reply: bool, timeout: Duration,
        limit: Option<usize>,
    }
    control::Reply { node: String, value: celeriac_protocol::Value }
    extract::Extension { 0: u8 }
    extract::State { 0: u8 }
}

enums! {
    ControlError {
        Encode { method: String, reason: String }, Silent(Duration), Broker(celeriac_broker::Error),
    }
    ResultError {
        Task { exception: Box<celeriac_protocol::result::Exception>, traceback: Option<String> },
        Revoked(String), Timeout, Ignored, Store(celeriac_results::Error),
        Decode(celeriac_protocol::ValueError),
    }
    events::Received {
        Connected, Event { event: celeriac_protocol::Event, at: f64 }, Lost(celeriac_broker::Error),
    }
}
