//! Redis Cluster: all keys share one hash tag, so a single node has them all. Any node knows which one.

use std::time::Duration;

use redis::{ErrorKind, RedisError, RedisResult, Value, cmd};

use crate::access::Access;
use crate::discovery::{ask_all, at};
use crate::server::Server;

/// What precedes every key unless `global_keyprefix` is set.
const DEFAULT_PREFIX: &str = "{celeriac}";

/// The nodes that the URLs name, which are asked for the master.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub nodes: Vec<(String, u16)>,
    /// A sample key. All keys share its hash slot, so the node that has it has all of them.
    pub key: String,
}

/// The prefix of all keys in a cluster. Its hash tag keeps them on one node.
///
/// # Errors
/// When the prefix that was given has no hash tag.
pub(crate) fn prefix(given: &str) -> Result<String, String> {
    let tag = given.split_once('{').and_then(|(_, rest)| rest.split_once('}'));
    match (given, tag) {
        ("", _) => Ok(DEFAULT_PREFIX.to_owned()),
        (_, Some((tag, _))) if !tag.is_empty() => Ok(given.to_owned()),
        _ => Err(format!(
            "in a Redis cluster, global_keyprefix must contain a hash tag such as {{app}}, but it is \
             {given:?}"
        )),
    }
}

impl Cluster {
    /// The node that has the slot of the keys.
    pub(crate) async fn master(&self, access: &Access, timeout: Duration) -> RedisResult<Server> {
        let failure =
            (ErrorKind::ClusterConnectionNotFound, "no cluster node knows the master for the key prefix");
        ask_all(&self.nodes, failure, |host, port| self.ask(host, port, access, timeout)).await
    }

    async fn ask(&self, host: &str, port: u16, access: &Access, timeout: Duration) -> RedisResult<Server> {
        let mut node = Server::at(host, port, access).connect(timeout).await?;
        let slot: i64 = cmd("CLUSTER").arg("KEYSLOT").arg(&self.key).query_async(&mut *node).await?;
        let slots: Value = cmd("CLUSTER").arg("SLOTS").query_async(&mut *node).await?;
        let unserved =
            (ErrorKind::ClusterConnectionNotFound, "no node serves the hash slot", slot.to_string());
        let (found, port) = master_of(slots, slot).ok_or_else(|| RedisError::from(unserved))?;
        // A node that does not know its own address leaves it empty: it is the one that was asked.
        let host = if found.is_empty() { host } else { &found };
        let server = Server::at(host, port, access);
        // The node that has the key answers; one that had it before answers MOVED.
        let answers = async {
            let mut node = server.connect(timeout).await?;
            cmd("EXISTS").arg(&self.key).query_async::<Value>(&mut *node).await
        };
        answers.await.map_err(|error| at(host, port, error))?;
        Ok(server)
    }
}

/// The master of a slot, from the answer to `CLUSTER SLOTS`.
fn master_of(slots: Value, slot: i64) -> Option<(String, u16)> {
    let Value::Array(ranges) = slots else { return None };
    ranges.into_iter().find_map(|range| {
        let Value::Array(range) = range else { return None };
        let mut range = range.into_iter();
        let (Value::Int(first), Value::Int(last)) = (range.next()?, range.next()?) else { return None };
        let Value::Array(master) = range.next()? else { return None };
        let mut master = master.into_iter();
        let host: Option<String> = redis::from_redis_value(master.next()?).ok()?;
        let Value::Int(port) = master.next()? else { return None };
        let port = u16::try_from(port).ok()?;
        (first..=last).contains(&slot).then(|| (host.unwrap_or_default(), port))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_master_of_a_slot_is_found() {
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
            [(0, Some(("a", 1))), (99, Some(("a", 1))), (200, Some(("", 2))), (250, None), (300, None)]
        {
            let expected = expected.map(|(host, port)| (host.to_owned(), port));
            assert_eq!(master_of(slots.clone(), slot), expected, "{slot}");
        }
        assert_eq!(master_of(Value::Nil, 0), None);
    }
}
