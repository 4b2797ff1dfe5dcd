//! The exchange, queues and messages by which celeriac's workers keep a common roster
//! (`celeriac_cluster::membership` defines the messages).

use std::time::Duration;

use celeriac_broker::{Binding, Exchange, Queue, QueueKind, Topology};
use celeriac_cluster::NodeId;
use celeriac_cluster::membership::message::{Message as ClusterMessage, Snapshot};
use celeriac_protocol::codec::{self, Compression, Serializer};
use celeriac_protocol::{Map, Message, Value};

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
        Topology {
            bindings: keys.iter().map(|key| Binding::new(&name, exchange, key.to_string())).collect(),
            queues: vec![own(&name)],
            exchanges: cluster.exchanges,
        }
    }

    /// The queue of one watcher for the heartbeats of all workers. Its messages live long enough for a
    /// watcher that lags to notice that by its own heartbeat.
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

    /// Encodes a cluster message, as JSON whatever the serializer of events is.
    ///
    /// # Errors
    /// Only for numbers that are not finite.
    pub fn cluster_message(&self, message: &ClusterMessage) -> Result<Message, codec::EncodeError> {
        let body = codec::encode(&message.to_value(), Serializer::Json, None)?;
        let mut encoded = Message::transient(Map::new(), body);
        if message.is_large() {
            encoded = compress(encoded)?;
        }
        name_roster(message, &mut encoded.headers);
        Ok(encoded)
    }
}

pub(super) fn compress(mut message: Message) -> Result<Message, codec::EncodeError> {
    message.body = Compression::Zlib.compress(&message.body)?.into();
    message.headers.insert("compression", Compression::Zlib.content_type());
    Ok(message)
}

/// Adds the header that identifies a large roster, so that a worker that has it need not decode it.
pub(super) fn name_roster(message: &ClusterMessage, headers: &mut Map) {
    if let ClusterMessage::Snapshot(Snapshot { node, term, version, .. }) = message
        && message.is_large()
    {
        headers.insert("roster", vec![node.to_string().into(), Value::from(*term), Value::from(*version)]);
    }
}

/// The node, term and version of the roster in a message, from its headers.
pub(crate) fn roster_of(headers: &Map) -> Option<(NodeId, u64, u64)> {
    let [node, term, version] = headers.get("roster")?.as_list()? else { return None };
    let count = |value: &Value| u64::try_from(value.as_i64()?).ok();
    Some((NodeId::parse(node.as_str()?)?, count(term)?, count(version)?))
}

/// A queue that its worker alone reads, and that is deleted with the worker's connection.
pub(crate) fn own(name: &str) -> Queue {
    harmless(Queue { exclusive: true, message_ttl: Some(CLUSTER_TTL), ..transient(name) })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use celeriac_cluster::membership::Member;
    use celeriac_cluster::membership::MemberChange;
    use celeriac_cluster::membership::message::Change;
    use celeriac_protocol::codec::Accept;

    use super::*;

    fn roster(size: u64) -> ClusterMessage {
        let member = |number| Member {
            number,
            hostname: format!("w{number}@test").into(),
            incarnation: 1_800_000_000_000 + number,
            node: Some(NodeId(number)),
            pid: Some(7),
            freq: 2.0,
            sw_ident: None,
            sw_ver: None,
            sw_sys: None,
        };
        let members = (1..=size).map(|number| Arc::new(member(number))).collect();
        ClusterMessage::Snapshot(Snapshot {
            node: NodeId(9),
            term: 3,
            version: 70,
            members,
            departures: Vec::new(),
        })
    }

    #[test]
    fn large_messages_are_compressed_and_headers_identify_a_roster() {
        let large = EventSettings::default().cluster_message(&roster(200)).unwrap();
        assert_eq!(roster_of(&large.headers), Some((NodeId(9), 3, 70)));
        let body = large.decode(&Accept::default()).unwrap();
        assert_eq!(ClusterMessage::read(&body).unwrap(), roster(200));
        let plain = codec::encode(&roster(200).to_value(), Serializer::Json, None).unwrap();
        assert!(large.body.len() * 2 < plain.data.len(), "{} of {}", large.body.len(), plain.data.len());
        let ClusterMessage::Snapshot(Snapshot { members, .. }) = roster(200) else { unreachable!() };
        let steps = members.into_iter().map(MemberChange::Joined).collect();
        let change = ClusterMessage::Change(Change { node: NodeId(9), term: 3, version: 200, steps });
        let joined = EventSettings::default().cluster_message(&change).unwrap();
        assert!(joined.body.len() * 2 < plain.data.len(), "{} of {}", joined.body.len(), plain.data.len());
        assert_eq!(roster_of(&joined.headers), None);
        assert_eq!(ClusterMessage::read(&joined.decode(&Accept::default()).unwrap()).unwrap(), change);
        let small = EventSettings::default().cluster_message(&roster(2)).unwrap();
        assert!(small.headers.is_empty());
        assert_eq!(roster_of(&small.headers), None);
    }

    #[test]
    fn invalid_headers_identify_no_roster() {
        for value in
            [Value::Null, 1.into(), vec![1.into()].into(), vec!["x".into(), 1.into(), 2.into()].into()]
        {
            let headers = Map::from_iter([("roster", value)]);
            assert_eq!(roster_of(&headers), None, "{headers:?}");
        }
    }
}
