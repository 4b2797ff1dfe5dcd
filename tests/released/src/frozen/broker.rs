//! The exhaustive types of `celeriac-broker`.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{
    Address, Binding, BrokerUrl, Capabilities, Death, DeathReason, Delivery, Envelope, Error, Event,
    Exchange, ExchangeKind, Offset, Prefetch, Published, Queue, QueueKind, Settlement, Subscription,
    Topology, envelope, leased, url,
};

structs! {
    Address { exchange: String, routing_key: String, mandatory: bool }
    Binding { queue: String, exchange: String, routing_key: String }
    BrokerUrl {
        scheme: String, user: Option<String>, password: Option<String>, host: String, port: Option<u16>,
        path: String, query: Vec<(String, String)>,
    }
    Capabilities {
        priorities: bool, expiry: bool, dead_letters: bool, quorum_queues: bool, streams: bool,
        durable: bool, fanout_queues: bool, kept_places: bool,
    }
    Death { reason: DeathReason, queue: &str, exchange: &str, routing_key: &str }
    Delivery {
        tag: u64, redelivered: bool, exchange: String, routing_key: String, queue: Arc<str>,
        message: celeriac_protocol::Message,
    }
    Envelope {
        message: celeriac_protocol::Message, exchange: String, routing_key: String, redelivered: bool,
        delivery_tag: String,
    }
    Exchange {
        name: String, kind: ExchangeKind, durable: bool, auto_delete: bool,
        arguments: celeriac_protocol::Map,
    }
    Queue {
        name: String, kind: QueueKind, durable: bool, exclusive: bool, auto_delete: bool,
        max_priority: Option<u8>, expires: Option<Duration>, message_ttl: Option<Duration>,
        dead_letter_exchange: Option<String>, dead_letter_routing_key: Option<String>,
        arguments: celeriac_protocol::Map,
    }
    Subscription { queue: String, exclusive: bool, no_ack: bool, offset: Option<Offset> }
    Topology { exchanges: Vec<Exchange>, queues: Vec<Queue>, bindings: Vec<Binding> }
    leased::Leased { id: String, receipt: String, envelope: Envelope }
    leased::QueueLimits {
        lease: Duration, receive_batch: usize, unlimited_batch: usize, receivers: usize,
        settle_batch: usize, settlers: usize,
    }
    url::UrlError { url: String, reason: String }
}

enums! {
    DeathReason { Rejected, Expired }
    Error {
        Connect { broker: String, reason: String }, AccessRefused { broker: String, reason: String },
        Lost(String), Precondition(String), NotFound(String), NotAccepted(String),
        TooLarge { size: usize, limit: usize },
        Unsupported { transport: &'static str, what: &'static str }, Storage(String),
    }
    Event { Delivery(Delivery), Cancelled { queue: String }, Lost(Error) }
    ExchangeKind { Direct, Topic, Fanout }
    Offset { First, Last, Next, Ago(Duration) }
    Prefetch { Unlimited, Session(u16), Queue(u16), Nothing }
    Published { Accepted, Returned }
    QueueKind { Classic, Quorum, Stream }
    Settlement { Ack(u64), AckThrough(u64), Keep(u64), Requeue(u64), Reject(u64) }
    envelope::EnvelopeError { Json(celeriac_protocol::codec::DecodeError), Shape(&'static str) }
}
