//! Several RabbitMQ nodes, with a network between them that can be partitioned.
//!
//! Each node has an `epmd` of its own, where its peers are registered with the ports of proxies.

use std::fs::{self, Permissions};
use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::PermissionsExt;

use super::{Identity, Plugin, RabbitMq};
use crate::free_port;
use crate::proxy::Proxy;

/// A cluster of our own.
#[derive(Debug)]
pub struct RabbitMqCluster {
    nodes: Vec<RabbitMq>,
    links: Vec<Link>,
}

/// The way from one node to another one.
#[derive(Debug)]
struct Link {
    ends: [usize; 2],
    proxy: Proxy,
    /// `epmd` forgets a name when this is closed.
    _registration: TcpStream,
}

impl RabbitMqCluster {
    /// Starts the nodes one after the other, with these lines in their `rabbitmq.conf`.
    ///
    /// # Panics
    /// When RabbitMQ is not installed, or the nodes do not form a cluster.
    pub fn start(size: usize, lines: &str) -> Self {
        let mut lines = format!(
            "{lines}\ncluster_formation.peer_discovery_backend = classic_config\n\
             cluster_formation.discovery_retry_limit = 1\n"
        );
        for number in 0..size {
            lines +=
                &format!("cluster_formation.classic_config.nodes.{} = node{number}@localhost\n", number + 1);
        }
        let ports: Vec<u16> = (0..size).map(|_| free_port()).collect();
        let cookie = format!("{:X}", RandomState::new().hash_one(0));
        let (mut nodes, mut links) = (Vec::new(), Vec::new());
        for (from, port) in ports.iter().enumerate() {
            let identity = Identity::new(&format!("node{from}"), *port, "+sbwt none +S 1:1");
            // Erlang refuses a cookie that others may read.
            let file = identity.dir.write(".erlang.cookie", &cookie);
            fs::set_permissions(file, Permissions::from_mode(0o400)).expect("a file in a fresh folder");
            for (to, port) in ports.iter().enumerate().filter(|(to, _)| *to != from) {
                let proxy = Proxy::start(*port);
                let registration = register(identity.epmd_port, &format!("node{to}"), proxy.port());
                links.push(Link { ends: [from, to], proxy, _registration: registration });
            }
            nodes.push(RabbitMq::launch_as(identity, None, Plugin::Api, &lines));
        }
        let joined = nodes[0].management("nodes");
        assert_eq!(joined.as_array().map(Vec::len), Some(size), "the nodes of the cluster: {joined}");
        Self { nodes, links }
    }

    /// Its nodes.
    pub fn nodes(&self) -> &[RabbitMq] {
        &self.nodes
    }

    /// Holds back all that this node and the others send each other. Clients still reach it.
    pub fn isolate(&self, node: usize) {
        self.links.iter().for_each(|link| link.proxy.stall(link.ends.contains(&node)));
    }

    /// Ends the partition.
    pub fn heal(&self) {
        self.links.iter().for_each(|link| link.proxy.stall(false));
    }
}

/// Registers a node with `epmd` (Erlang's distribution protocol, `ALIVE2_REQ`).
fn register(epmd_port: u16, name: &str, port: u16) -> TcpStream {
    let length = |bytes: &[u8]| u16::try_from(bytes.len()).expect("a short name").to_be_bytes();
    // A normal node on TCP with versions 6 to 5 of the protocol; nothing follows its name.
    let kind = [b'M', 0, 0, 6, 0, 5];
    let request =
        [b"x", &port.to_be_bytes()[..], &kind, &length(name.as_bytes()), name.as_bytes(), &[0, 0]].concat();
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, epmd_port)).expect("epmd listens");
    stream.write_all(&[&length(&request)[..], &request].concat()).expect("epmd reads");
    let mut answer = [0; 2];
    stream.read_exact(&mut answer).expect("epmd answers");
    assert_eq!(answer[1], 0, "epmd refuses {name}");
    stream
}
