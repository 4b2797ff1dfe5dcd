//! A Redis Cluster.

use std::thread::sleep;
use std::time::Duration;

use crate::{Redis, eventually, free_port};

const SLOTS: u32 = 16384;
const DEADLINE: Duration = Duration::from_secs(60);
/// A key with the default hash tag. "The keys" are those of its slot.
const TAG: &str = "{celeriac}";
/// The keys move in about so many portions.
const PORTIONS: u32 = 20;

/// Three masters with a third of the slots each, and a replica of the one that has the keys.
#[derive(Debug)]
pub struct RedisCluster {
    nodes: Vec<Redis>,
}

impl RedisCluster {
    /// Starts the nodes, and waits until all agree that all is well.
    ///
    /// # Panics
    /// When Redis is not installed or does not start.
    pub fn start() -> Self {
        Self::start_with(Redis::start_with)
    }

    /// The same with a function that starts a node, and may add to its options.
    ///
    /// # Panics
    /// As [`start`](Self::start).
    pub fn start_with(start: impl Fn(&[&str]) -> Redis) -> Self {
        let node = |_| {
            let bus = free_port().to_string();
            // Failovers are manual. With a short timeout, a node that waits for a processor takes the cluster down.
            let options = format!(
                "--cluster-enabled yes --cluster-node-timeout 600000 --cluster-port {bus} --databases 1 --appendonly no \
                 --repl-diskless-sync-delay 0 --cluster-allow-replica-migration no"
            );
            (start(&Vec::from_iter(options.split_whitespace())), bus)
        };
        let (nodes, buses): (Vec<_>, Vec<_>) = (0..4).map(node).unzip();
        let third = SLOTS / 3 + 1;
        for (number, node) in (0..).zip(&nodes[..3]) {
            let (first, last) = (number * third, ((number + 1) * third - 1).min(SLOTS - 1));
            node.cli(&["CLUSTER", "ADDSLOTSRANGE", &first.to_string(), &last.to_string()]);
            node.cli(&["CLUSTER", "SET-CONFIG-EPOCH", &(number + 1).to_string()]);
        }
        for (number, (node, bus)) in nodes.iter().zip(&buses).enumerate() {
            for earlier in &nodes[..number] {
                earlier.cli(&["CLUSTER", "MEET", "127.0.0.1", &node.port().to_string(), bus]);
            }
        }
        let cluster = Self { nodes };
        cluster.until_all("the nodes know each other", |node| {
            let nodes = node.cli(&["CLUSTER", "NODES"]);
            let known =
                nodes.lines().filter(|line| line.contains(" connected") && !line.contains("handshake"));
            known.count() == 4 && node.cli(&["CLUSTER", "INFO"]).contains("cluster_state:ok")
        });
        cluster.replicate(&cluster.nodes[3]);
        cluster
    }

    /// The cluster whose nodes have these [`ports`](Self::ports). Nothing in it may change.
    pub(crate) fn at(ports: [u16; 4]) -> Self {
        Self { nodes: ports.map(Redis::at).into() }
    }

    pub(crate) fn ports(&self) -> Vec<u16> {
        self.nodes.iter().map(Redis::port).collect()
    }

    pub fn nodes(&self) -> &[Redis] {
        &self.nodes
    }

    /// Its first three nodes as `redis+cluster://` takes them, with parameters.
    pub fn url(&self, query: &str) -> String {
        let nodes: Vec<_> = self.nodes[..3].iter().map(|node| format!("127.0.0.1:{}", node.port())).collect();
        format!("redis+cluster://{}{query}", nodes.join(","))
    }

    /// The node that has the keys now.
    pub fn owner(&self) -> &Redis {
        self.find("a node has the keys", |node| node.cli(&["EXISTS", TAG]).trim() == "0")
    }

    pub fn replica(&self) -> &Redis {
        self.find("a node is a replica", |node| !is_master(node))
    }

    /// A master that lacks the keys.
    pub fn other(&self) -> &Redis {
        self.find("a master lacks the keys", |node| {
            is_master(node) && node.cli(&["EXISTS", TAG]).starts_with("MOVED")
        })
    }

    /// Has the replica take over from its master, without a loss. The master becomes its replica.
    pub fn switch_over(&self) {
        let (owner, replica) = (self.owner(), self.replica());
        replica.cli(&["CLUSTER", "FAILOVER"]);
        eventually(DEADLINE, "the replica is the master", || {
            (is_master(replica) && !is_master(owner)).then_some(())
        });
        self.replicate(owner);
    }

    /// Has `end` kill or freeze the master once the replica has all its writes, and then has the replica take over.
    /// Until [`rejoin`](Self::rejoin), the nodes cannot be looked up.
    pub fn fail_over(&self, end: impl FnOnce(&Redis)) -> &Redis {
        let (owner, replica) = (self.owner(), self.replica());
        owner.cli(&["CLIENT", "PAUSE", "60000", "WRITE"]);
        let offset = |node: &Redis| {
            let info = node.cli(&["INFO", "replication"]);
            info.lines().find(|line| line.starts_with("master_repl_offset")).map(str::to_owned)
        };
        eventually(DEADLINE, "the replica has all writes", || {
            (offset(owner) == offset(replica)).then_some(())
        });
        end(owner);
        replica.cli(&["CLUSTER", "FAILOVER", "TAKEOVER"]);
        owner
    }

    /// Starts a killed master again, as the replica of its successor.
    pub fn rejoin(&self, node: &Redis) {
        node.restart();
        eventually(DEADLINE, "it knows that it is replaced", || (!is_master(node)).then_some(()));
        self.replicate(node);
    }

    /// Moves the keys to the [`other`](Self::other) master within about this time, as `redis-cli --cluster reshard`
    /// does. The replica follows them.
    pub fn move_keys(&self, time: Duration) {
        let (from, to) = (self.owner(), self.other());
        let (slot, port) = (from.cli(&["CLUSTER", "KEYSLOT", TAG]).trim().to_owned(), to.port().to_string());
        to.cli(&["CLUSTER", "SETSLOT", &slot, "IMPORTING", &id(from)]);
        from.cli(&["CLUSTER", "SETSLOT", &slot, "MIGRATING", &id(to)]);
        for left in (1..=PORTIONS).rev() {
            let keys = from.cli(&["CLUSTER", "GETKEYSINSLOT", &slot, "1000000"]);
            let keys: Vec<_> = keys.lines().filter(|key| !key.is_empty()).collect();
            for keys in keys[..keys.len() / left as usize].chunks(500) {
                from.cli(&[&["MIGRATE", "127.0.0.1", &port, "", "0", "5000", "KEYS"], keys].concat());
            }
            sleep(time / PORTIONS);
        }
        // Replicas are told by their masters.
        for node in [to, from].into_iter().chain(&self.nodes).filter(|node| is_master(node)) {
            let answer = node.cli(&["CLUSTER", "SETSLOT", &slot, "NODE", &id(to)]);
            assert_eq!(answer.trim(), "OK");
        }
        self.replicate(self.replica());
    }

    /// Makes a node the replica of the owner, and waits until it has the keys, and all know it.
    fn replicate(&self, node: &Redis) {
        let (own, owner) = (id(node), id(self.owner()));
        node.cli(&["CLUSTER", "REPLICATE", &owner]);
        let follows = || node.cli(&["INFO", "replication"]).contains("master_link_status:up").then_some(());
        eventually(DEADLINE, "the replica has the keys", follows);
        self.until_all("the nodes know the replica", |one| {
            one.cli(&["CLUSTER", "REPLICAS", &owner]).contains(&own)
        });
    }

    fn find(&self, what: &str, is_it: impl Fn(&Redis) -> bool) -> &Redis {
        eventually(DEADLINE, what, || self.nodes.iter().find(|node| is_it(node)))
    }

    fn until_all(&self, what: &str, holds: impl Fn(&Redis) -> bool) {
        eventually(DEADLINE, what, || self.nodes.iter().all(&holds).then_some(()));
    }
}

fn is_master(node: &Redis) -> bool {
    node.cli(&["ROLE"]).starts_with("master")
}

fn id(node: &Redis) -> String {
    node.cli(&["CLUSTER", "MYID"]).trim().to_owned()
}
