//! The JSON form of a queue in the file of `celeriac export-config`.

use std::time::Duration;

use celeriac_broker::{Exchange, ExchangeKind, Queue, QueueKind};
use celeriac_protocol::Map;
use celeriac_worker::TaskQueue;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ExportedQueue {
    #[serde(with = "QueueFields")]
    queue: Queue,
    /// The queue's own exchange comes first.
    bindings: Vec<Binding>,
    #[serde(default, skip_serializing_if = "is_default")]
    no_declare: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Binding {
    #[serde(with = "ExchangeFields")]
    exchange: Exchange,
    routing_key: String,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Queue", deny_unknown_fields)]
struct QueueFields {
    name: String,
    #[serde(rename = "type", with = "QueueType")]
    kind: QueueKind,
    durable: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    exclusive: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    auto_delete: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    max_priority: Option<u8>,
    #[serde(default, skip_serializing_if = "is_default")]
    expires: Option<Duration>,
    #[serde(default, skip_serializing_if = "is_default")]
    message_ttl: Option<Duration>,
    #[serde(default, skip_serializing_if = "is_default")]
    dead_letter_exchange: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    dead_letter_routing_key: Option<String>,
    #[serde(default, skip_serializing_if = "is_default")]
    arguments: Map,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "QueueKind", rename_all = "lowercase")]
enum QueueType {
    Classic,
    Quorum,
    Stream,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Exchange", deny_unknown_fields)]
struct ExchangeFields {
    name: String,
    #[serde(rename = "type", with = "ExchangeType")]
    kind: ExchangeKind,
    durable: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    auto_delete: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    arguments: Map,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "ExchangeKind", rename_all = "lowercase")]
enum ExchangeType {
    Direct,
    Topic,
    Fanout,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl From<TaskQueue> for ExportedQueue {
    fn from(TaskQueue { queue, exchange, routing_key, bindings, no_declare }: TaskQueue) -> Self {
        let all = [(exchange, routing_key)].into_iter().chain(bindings);
        let bindings = all.map(|(exchange, routing_key)| Binding { exchange, routing_key }).collect();
        ExportedQueue { queue, bindings, no_declare }
    }
}

impl From<ExportedQueue> for TaskQueue {
    fn from(ExportedQueue { queue, bindings, no_declare }: ExportedQueue) -> Self {
        let mut all = bindings.into_iter().map(|Binding { exchange, routing_key }| (exchange, routing_key));
        let unbound = || (Exchange::new("", ExchangeKind::Direct), String::new());
        let (exchange, routing_key) = all.next().unwrap_or_else(unbound);
        TaskQueue { queue, exchange, routing_key, bindings: all.collect(), no_declare }
    }
}
