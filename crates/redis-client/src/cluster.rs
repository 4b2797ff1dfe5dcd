//! Redis Cluster: all keys share one hash tag, so a single node has them all. Any node knows which one.
//!
//! `python/celeriac/redis` does the same for Python's connections.

use std::sync::Mutex;
use std::time::Duration;

use celeriac_broker::lock::lock;
use redis::{ErrorKind, RedisError, RedisResult, Value, cmd};

use crate::access::Access;
use crate::discovery::{Discovery, Host, ask_hosts, at};
use crate::failure::is_moving;
use crate::server::{Address, Server};

/// What precedes every key unless `global_keyprefix` or `hash_tag` is set.
const DEFAULT_PREFIX: &str = "{celeriac}";
/// How many of the nodes that the cluster has named are remembered.
const REMEMBERED: usize = 12;
/// How many nodes are asked at once. With two, a silent one delays nothing.
const AT_ONCE: usize = 2;

#[derive(Debug)]
pub(crate) struct Cluster {
    /// The nodes of the URLs. A host's name may outlast all addresses.
    given: Vec<Host>,
    /// The nodes that the cluster has named last: the master of the keys, its replicas, and then others.
    named: Mutex<Vec<Host>>,
    /// A sample key. All keys share its hash slot, so the node that has it has all of them.
    key: String,
}

/// The prefix of all keys in a cluster: `hash_tag`, followed by `global_keyprefix`. Its tag keeps them on one node.
///
/// # Errors
/// When the prefix that was given has no hash tag.
pub(crate) fn prefix(hash_tag: &str, given: &str) -> Result<String, String> {
    let prefix = match hash_tag {
        "" if given.is_empty() => DEFAULT_PREFIX.to_owned(),
        _ if hash_tag.is_empty() || hash_tag.contains('{') => format!("{hash_tag}{given}"),
        _ => format!("{{{hash_tag}}}{given}"),
    };
    match prefix.split_once('{').and_then(|(_, rest)| rest.split_once('}')) {
        Some((tag, _)) if !tag.is_empty() => Ok(prefix),
        _ => Err(format!(
            "in a Redis cluster, global_keyprefix must contain a hash tag such as {{app}}, but it is \
             {prefix:?}"
        )),
    }
}

impl Discovery for Cluster {
    async fn master_besides(
        &self,
        known: Option<&Server>,
        access: &Access,
        timeout: Duration,
    ) -> RedisResult<Server> {
        let mut nodes = lock(&self.named).clone();
        let unnamed: Vec<_> = self.given.iter().filter(|node| !nodes.contains(node)).cloned().collect();
        let after_replica = nodes.len().min(AT_ONCE);
        nodes.splice(after_replica..after_replica, unnamed);
        if let Some(Server { address: Address::Tcp(host, port), .. }) = known {
            // Each worker repeats this question, so it goes to few nodes.
            nodes.retain(|node| (&node.0, node.1) != (host, *port));
            nodes.truncate(AT_ONCE);
        }
        let failure =
            (ErrorKind::ClusterConnectionNotFound, "no cluster node knows the master for the key prefix");
        ask_hosts(&nodes, AT_ONCE, failure, |host, port| self.ask((host, port), known, access, timeout)).await
    }
}

impl Cluster {
    pub(crate) fn new(given: Vec<Host>, key: String) -> Self {
        Cluster { given, named: Mutex::default(), key }
    }

    async fn ask(
        &self,
        (host, port): (&str, u16),
        known: Option<&Server>,
        access: &Access,
        timeout: Duration,
    ) -> RedisResult<Server> {
        let none = |reason| RedisError::from((ErrorKind::ClusterConnectionNotFound, "no master", reason));
        let asked = Server::at(host, port, access);
        let mut node = asked.connect(timeout).await?;
        let slot: i64 = match cmd("CLUSTER").arg("KEYSLOT").arg(&self.key).query_async(&mut *node).await {
            Err(error) if error.to_string().contains("cluster support disabled") => {
                return Err(none("it is no cluster, so use the scheme redis:// or rediss://".to_owned()));
            }
            slot => slot?,
        };
        let slots: Value = cmd("CLUSTER").arg("SLOTS").query_async(&mut *node).await?;
        let named = nodes_for(slots, slot, host);
        let (host, port) =
            named.first().cloned().ok_or_else(|| none(format!("no node serves slot {slot}")))?;
        *lock(&self.named) = named;
        let server = Server::at(&host, port, access);
        if known.is_some_and(|known| known.address == server.address) {
            return Err(none(format!("{host}:{port} is still the master")));
        }
        if server.address != asked.address {
            node = server.connect(timeout).await.map_err(|error| at(&host, port, error))?;
        }
        // A node that has had the key before answers MOVED. One that is giving it away is still the master.
        match cmd("EXISTS").arg(&self.key).exec_async(&mut *node).await {
            Err(error) if !is_moving(&error) => Err(at(&host, port, error)),
            _ => Ok(server),
        }
    }
}

/// The nodes in the answer of the host `asked` to `CLUSTER SLOTS`: the master of the slot, its replicas, and then
/// others. It is empty if no node serves the slot.
fn nodes_for(slots: Value, slot: i64, asked: &str) -> Vec<Host> {
    let items = |value: Value| value.into_sequence().unwrap_or_default().into_iter();
    let host = |node: Value| {
        let mut node = items(node);
        let host: Option<String> = redis::from_redis_value(node.next()?).ok()?;
        let Value::Int(port) = node.next()? else { return None };
        // A node that does not know its own address leaves it empty: it is the one that was asked.
        let host = host.filter(|host| !host.is_empty()).unwrap_or_else(|| asked.to_owned());
        Some((host, u16::try_from(port).ok()?))
    };
    let (mut nodes, mut others) = (Vec::new(), Vec::new());
    for mut range in items(slots).map(items) {
        if let (Some(Value::Int(first)), Some(Value::Int(last))) = (range.next(), range.next()) {
            if (first..=last).contains(&slot) { &mut nodes } else { &mut others }
                .extend(range.map_while(host));
        }
    }
    for other in others {
        if (1..REMEMBERED).contains(&nodes.len()) && !nodes.contains(&other) {
            nodes.push(other);
        }
    }
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_master_of_a_slot_comes_first() {
        let node = |host: Value, port| Value::Array(vec![host, Value::Int(port), Value::Nil]);
        let text = |text: &str| Value::BulkString(text.into());
        let range = |first, last, master| {
            let replica = node(text("replica"), 9);
            Value::Array(vec![Value::Int(first), Value::Int(last), master, replica])
        };
        let slots = Value::Array(vec![
            range(0, 99, node(text("a"), 1)),
            Value::Okay,
            range(100, 200, node(Value::Nil, 2)),
            range(300, 400, node(text("c"), 70_000)),
        ]);
        for (slot, expected) in
            [(0, "a:1 replica:9 asked:2"), (200, "asked:2 replica:9 a:1"), (250, ""), (300, "")]
        {
            let nodes = nodes_for(slots.clone(), slot, "asked");
            let nodes: Vec<_> = nodes.iter().map(|(host, port)| format!("{host}:{port}")).collect();
            assert_eq!(nodes.join(" "), expected, "{slot}");
        }
        assert_eq!(nodes_for(Value::Nil, 0, "asked"), []);
    }
}
