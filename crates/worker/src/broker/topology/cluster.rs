//! The exchange and the queues by which celeriac's workers keep a common *roster*, the list of all workers.
//! `cluster_exchange.rs` encodes their messages.

use std::time::Duration;

use celeriac_broker::{Binding, Exchange, ExchangeKind, Queue, QueueKind, Topology};
use celeriac_cluster::membership::message::{ALL, Key};
use celeriac_protocol::{Map, Value};

use super::declare::{exchange, harmless, transient};
use super::events::EventSettings;

/// The time to live of messages between workers: longer than any worker waits for one. A worker that misses
/// more asks for the whole roster.
const CLUSTER_TTL: Duration = Duration::from_secs(30);
/// The age up to which a stream keeps heartbeats.
const STREAM_AGE: &str = "1m";
/// The size of a stream's segments in bytes: a stream deletes whole segments.
const STREAM_SEGMENT: i64 = 1 << 20;

impl EventSettings {
    /// The exchange for messages between celeriac's workers that accept JSON.
    pub fn cluster(&self) -> Topology {
        exchange(Exchange::new(format!("celeriac.cluster.{}", self.exchange), self.kind))
    }

    /// The queue of one worker or client for cluster messages with some routing keys. `id` is random.
    pub fn cluster_box(&self, id: &str, keys: &[impl ToString]) -> Topology {
        let cluster = self.cluster();
        let name = format!("celeriac.{id}");
        let exchange = &cluster.exchanges[0].name;
        let mut keys: Vec<_> = keys.iter().map(ToString::to_string).collect();
        // A Redis may lack patterns, and a further channel costs it nothing.
        if self.kind == ExchangeKind::Fanout && keys.extract_if(.., |key| key == ALL).count() > 0 {
            keys.extend([Key::Beat, Key::Change].map(|key| key.to_string()));
        }
        Topology {
            bindings: keys.into_iter().map(|key| Binding::new(&name, exchange, key)).collect(),
            queues: vec![own(&name)],
            exchanges: cluster.exchanges,
        }
    }

    /// The queue of one watcher for the heartbeats of all workers. Its messages live longer than other events, so that
    /// a watcher that lags still receives its own heartbeat, and notices the lag by its delay.
    pub fn heartbeats(&self, id: &str) -> Topology {
        let queue = own(&format!("{}.{id}", self.queue.name));
        Topology { queues: vec![queue], ..self.listener(id, "worker.#") }
    }

    /// The stream of the heartbeats of all workers, which watchers share.
    pub fn heartbeat_stream(&self) -> Topology {
        let name = format!("celeriac.heartbeats.{}", self.exchange);
        let arguments = [
            ("x-max-age", Value::from(STREAM_AGE)),
            ("x-stream-max-segment-size-bytes", STREAM_SEGMENT.into()),
        ];
        Topology {
            bindings: vec![Binding::new(&name, &self.exchange, "worker.#")],
            queues: vec![Queue {
                kind: QueueKind::Stream,
                arguments: Map::from_iter(arguments),
                ..Queue::new(name)
            }],
            ..self.topology()
        }
    }
}

/// A queue that its worker alone reads, and that is deleted with the worker's connection.
pub(crate) fn own(name: &str) -> Queue {
    harmless(Queue { exclusive: true, message_ttl: Some(CLUSTER_TTL), ..transient(name) })
}
