//! Chooses the *cluster exchange*, on which celeriac's workers gossip, and encodes its messages.
//!
//! These messages carry revokes and decide elections, so `accept_content` applies to them. Workers that accept JSON use
//! the *shared* exchange. Others have a *separate* one for each serializer, with a leader of their own, because they
//! could not follow a leader whose messages they refuse. Workers whose heartbeats use a serializer of the app have a
//! separate one too, because other leaders could not read those heartbeats. Workers of different exchanges treat each
//! other like Celery's workers.

use std::sync::Arc;

use celeriac_broker::Topology;
use celeriac_cluster::NodeId;
use celeriac_cluster::heart::IDENT;
use celeriac_cluster::membership::message::{self, Message as ClusterMessage, Snapshot};
use celeriac_protocol::codec::{self, Accept, Compression, Serializer};
use celeriac_protocol::{Map, Message, Value};

use super::codec::{Codec, accepts_json, decode, encode};
use super::control::ControlSettings;
use super::events::EventSettings;

/// The field of a heartbeat with the sender's *node*, its address on the shared exchange.
const NODE: &str = "node";

pub struct ClusterExchange {
    /// These settings give the names of the exchange and its queues.
    names: EventSettings,
    serializer: Serializer,
    codec: Option<Arc<dyn Codec>>,
    accept: Accept,
    /// On a separate exchange, the field that heartbeats have instead of [`NODE`].
    node_field: Option<String>,
}

impl ClusterExchange {
    /// The exchange for these settings, and for the program's own serializers of remote control and events.
    pub fn new(
        events: &EventSettings,
        control: &ControlSettings,
        codec: Option<Arc<dyn Codec>>,
        event_codec: Option<&dyn Codec>,
    ) -> Self {
        let (mut names, shared) = (events.clone(), message::accept());
        let candidates = [Serializer::Json, control.serializer, Serializer::Msgpack, Serializer::Yaml];
        let builtin = candidates.into_iter().find(|one| control.accept.allows(one.content_type()));
        let serializer = builtin.unwrap_or_default();
        let replaces_json = codec.as_deref().is_some_and(Codec::replaces_json);
        if accepts_json(&control.accept) && event_codec.is_none() && !replaces_json {
            return ClusterExchange { names, serializer, codec: None, accept: shared, node_field: None };
        }
        // The name of a separate exchange ends with the serializers of its messages and of its events.
        let of_messages = codec
            .as_deref()
            .filter(|_| builtin.is_none() || replaces_json)
            .map_or(serializer.name(), Codec::name);
        let suffix = format!(":{of_messages}:{}", event_codec.map_or(events.serializer.name(), Codec::name));
        names.exchange += &suffix;
        let mut accept = control.accept.clone();
        accept.max_size = shared.max_size;
        ClusterExchange { names, serializer, codec, accept, node_field: Some(format!("{NODE}{suffix}")) }
    }

    pub fn topology(&self) -> Topology {
        self.names.cluster()
    }

    pub fn name(&self) -> String {
        self.topology().exchanges.swap_remove(0).name
    }

    /// The queue for messages with some routing keys. `id` is random.
    pub fn mailbox(&self, id: &str, keys: &[impl ToString]) -> Topology {
        self.names.cluster_box(id, keys)
    }

    /// Encodes a message of the membership protocol. The errors are those of the serializer.
    pub async fn encode(&self, message: &ClusterMessage) -> Result<Message, String> {
        let mut encoded = self.encode_value(&message.to_value(), message.is_large()).await?;
        // A snapshot has the *roster*, the list of all workers. This header identifies a large one, so that a worker
        // that has it need not decode it.
        if let ClusterMessage::Snapshot(Snapshot { node, term, version, .. }) = message
            && message.is_large()
        {
            let roster = vec![node.to_string().into(), Value::from(*term), Value::from(*version)];
            encoded.headers.insert("roster", roster);
        }
        Ok(encoded)
    }

    /// The program's codec encodes the message again only if the receivers do not read JSON. `foreign`, which would
    /// force that, is for replies to requests that only the codec could read.
    pub(crate) async fn encode_value(&self, value: &Value, is_large: bool) -> Result<Message, String> {
        let body = codec::encode(value, self.serializer, None).map_err(|error| error.to_string())?;
        let message = Message::transient(Map::new(), body);
        let mut message = encode(self.codec.as_deref(), message, &self.accept, /* foreign */ false).await?;
        if is_large {
            message.body =
                Compression::Zlib.compress(&message.body).map_err(|error| error.to_string())?.into();
            message.headers.insert("compression", Compression::Zlib.content_type());
        }
        Ok(message)
    }

    /// Decodes a message of the membership protocol. Fails if the message is not accepted or invalid.
    pub async fn decode(&self, message: &Message) -> Result<ClusterMessage, String> {
        ClusterMessage::read(&self.decode_value(message).await?).map_err(|error| error.to_string())
    }

    pub(crate) async fn decode_value(&self, message: &Message) -> Result<Value, String> {
        Ok(decode(self.codec.as_deref(), message, &self.accept).await?.0)
    }

    /// Whether this is not the shared exchange.
    pub(crate) fn is_separate(&self) -> bool {
        self.node_field.is_some()
    }

    /// Hides this worker's node in its heartbeat from workers of other exchanges, which cannot reach it.
    pub(crate) fn hide_node(&self, heartbeat: &mut Map) {
        if let Some(field) = &self.node_field {
            move_node(heartbeat, NODE, field);
        }
    }

    /// Leaves a node in a received heartbeat only if its sender is on this exchange.
    pub(crate) fn reveal_node(&self, heartbeat: &mut Map) {
        if let Some(field) = &self.node_field {
            move_node(heartbeat, field, NODE);
        }
    }
}

/// Reads the header of a large roster: the leader that has sent it, that leader's term, and the roster's version.
pub(crate) fn roster_of(headers: &Map) -> Option<(NodeId, u64, u64)> {
    let [node, term, version] = headers.get("roster")?.as_list()? else { return None };
    let count = |value: &Value| u64::try_from(value.as_i64()?).ok();
    Some((NodeId::parse(node.as_str()?)?, count(term)?, count(version)?))
}

/// Renames the field `from` to `to` in celeriac's own dict in a heartbeat. An existing `to` is removed in any case.
fn move_node(heartbeat: &mut Map, from: &str, to: &str) {
    let Some(Value::Map(mut own)) = heartbeat.remove(IDENT) else { return };
    own.remove(to);
    if let Some(node) = own.remove(from) {
        own.insert(to.to_owned(), node);
    }
    heartbeat.insert(IDENT, own);
}

#[cfg(test)]
mod tests {
    use celeriac_cluster::membership::message::Change;
    use celeriac_cluster::membership::{Member, MemberChange};

    use super::*;

    fn exchange(accepted: &[&str]) -> ClusterExchange {
        let control = ControlSettings { accept: Accept::new(accepted).unwrap(), ..Default::default() };
        ClusterExchange::new(&EventSettings::default(), &control, None, None)
    }

    #[tokio::test]
    async fn a_worker_that_refuses_json_refuses_it_on_its_own_exchange() {
        let (shared, separate) = (exchange(&["json", "msgpack"]), exchange(&["msgpack"]));
        assert_eq!(shared.name(), "celeriac.cluster.celeryev");
        assert_eq!(separate.name(), "celeriac.cluster.celeryev:msgpack:json");
        let delta = ClusterMessage::Delta { ids: vec![("bill".to_owned(), 1.0)] };
        let (json, msgpack) = (shared.encode(&delta).await.unwrap(), separate.encode(&delta).await.unwrap());
        let body = codec::encode(&delta.to_value(), Serializer::Json, None).unwrap();
        assert_eq!(json, Message::transient(Map::new(), body));
        assert_eq!(separate.decode(&msgpack).await.unwrap(), delta);
        assert!(separate.decode(&json).await.unwrap_err().contains("application/json"));
    }

    #[test]
    fn only_workers_of_the_same_exchange_see_a_node() {
        let all = [exchange(&["json"]), exchange(&["msgpack"]), exchange(&["yaml"])];
        for (sender, receiver) in all.iter().flat_map(|sender| all.iter().map(move |other| (sender, other))) {
            let own = Map::from_iter([(NODE, Value::from(NodeId(7).to_string()))]);
            let mut heartbeat = Map::from_iter([(IDENT, Value::from(own))]);
            sender.hide_node(&mut heartbeat);
            receiver.reveal_node(&mut heartbeat);
            let node = heartbeat.get(IDENT).and_then(|own| own.as_map()?.get(NODE));
            assert_eq!(node.is_some(), sender.name() == receiver.name());
        }
    }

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

    #[tokio::test]
    async fn large_messages_are_compressed_and_headers_identify_a_roster() {
        let large = exchange(&["json"]).encode(&roster(200)).await.unwrap();
        assert_eq!(roster_of(&large.headers), Some((NodeId(9), 3, 70)));
        let body = large.decode(&Accept::default()).unwrap();
        assert_eq!(ClusterMessage::read(&body).unwrap(), roster(200));
        let plain = codec::encode(&roster(200).to_value(), Serializer::Json, None).unwrap();
        assert!(large.body.len() * 2 < plain.data.len(), "{} of {}", large.body.len(), plain.data.len());
        let ClusterMessage::Snapshot(Snapshot { members, .. }) = roster(200) else { unreachable!() };
        let steps = members.into_iter().map(MemberChange::Joined).collect();
        let change = ClusterMessage::Change(Change { node: NodeId(9), term: 3, version: 200, steps });
        let joined = exchange(&["json"]).encode(&change).await.unwrap();
        assert!(joined.body.len() * 2 < plain.data.len(), "{} of {}", joined.body.len(), plain.data.len());
        assert_eq!(roster_of(&joined.headers), None);
        assert_eq!(ClusterMessage::read(&joined.decode(&Accept::default()).unwrap()).unwrap(), change);
        let small = exchange(&["json"]).encode(&roster(2)).await.unwrap();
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
