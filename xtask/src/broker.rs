//! The broker that the command line names.

use celeriac_testkit::{Postgres, RABBITMQ, RabbitMq, Redis, RedisCluster, Signal};

use crate::cloud::Cloud;

/// A server of one's own.
pub enum Broker {
    RabbitMq(Box<RabbitMq>),
    Redis(Redis),
    /// Its port and its process are those of the node that has the keys.
    Cluster(RedisCluster),
    Postgres(Box<Postgres>),
    Cloud(Cloud),
}

impl Broker {
    /// The names on the command line.
    pub const NAMES: [&'static str; 2] = ["rabbitmq", "redis"];

    /// Starts one of [`NAMES`](Self::NAMES) or of [`Cloud::NAMES`], `postgresql` or `redis-cluster`.
    pub fn start(name: &str) -> Self {
        match name {
            "redis" => Broker::Redis(Redis::start()),
            "redis-cluster" => Broker::Cluster(RedisCluster::start()),
            "postgresql" => Broker::Postgres(Box::new(Postgres::start())),
            _ if Cloud::NAMES.contains(&name) => Broker::Cloud(Cloud::start(name)),
            _ => Broker::RabbitMq(Box::new(RabbitMq::start_plain())),
        }
    }

    /// Its name in the table.
    pub fn title(&self) -> &'static str {
        match self {
            Broker::RabbitMq(_) if std::env::var_os(RABBITMQ).is_some_and(|version| version == "4") => {
                "RabbitMQ 4"
            }
            Broker::RabbitMq(_) => "RabbitMQ 3",
            Broker::Redis(_) => "Redis",
            Broker::Cluster(_) => "Redis Cluster",
            Broker::Postgres(_) => "PostgreSQL",
            Broker::Cloud(cloud) => cloud.title(),
        }
    }

    pub fn port(&self) -> u16 {
        match self {
            Broker::RabbitMq(server) => server.port(),
            Broker::Redis(server) => server.port(),
            Broker::Cluster(cluster) => cluster.owner().port(),
            Broker::Postgres(server) => server.port(),
            Broker::Cloud(cloud) => cloud.port(),
        }
    }

    /// The id of its process.
    pub fn id(&self) -> u32 {
        match self {
            Broker::RabbitMq(server) => server.id(),
            Broker::Redis(server) => server.id(),
            Broker::Cluster(cluster) => cluster.owner().id(),
            Broker::Postgres(server) => server.id(),
            Broker::Cloud(cloud) => cloud.process().id(),
        }
    }

    /// What a client is told, to reach it by this port.
    pub fn url(&self, port: u16) -> String {
        match self {
            Broker::RabbitMq(_) => format!("amqp://guest:guest@127.0.0.1:{port}//"),
            Broker::Redis(_) => format!("redis://127.0.0.1:{port}/0"),
            Broker::Cluster(cluster) => cluster.url(""),
            Broker::Postgres(_) => format!("postgresql://celeriac:secret@127.0.0.1:{port}/postgres"),
            Broker::Cloud(cloud) => cloud.url(port),
        }
    }

    /// The variables that such a client needs as well.
    pub fn env(&self, port: u16) -> Vec<(&'static str, String)> {
        if let Broker::Cloud(cloud) = self { cloud.env(port) } else { Vec::new() }
    }

    /// Ends it in order.
    pub fn stop(&self) {
        match self {
            Broker::RabbitMq(server) => server.stop(),
            Broker::Redis(server) => server.stop(),
            Broker::Cluster(_) => unreachable!("its nodes keep no data"),
            Broker::Postgres(server) => server.stop(),
            Broker::Cloud(_) => unreachable!("an emulator would lose its messages"),
        }
    }

    pub fn kill(&self) {
        match self {
            Broker::RabbitMq(server) => server.kill(),
            Broker::Redis(server) => server.kill(),
            Broker::Cluster(cluster) => cluster.nodes().iter().for_each(Redis::kill),
            Broker::Postgres(server) => server.crash(),
            Broker::Cloud(_) => unreachable!("an emulator would lose its messages"),
        }
    }

    /// Starts it again, and stops it first if it runs.
    pub fn restart(&self) {
        match self {
            Broker::RabbitMq(server) => server.restart(),
            Broker::Redis(server) => server.restart(),
            Broker::Cluster(_) => unreachable!("its nodes keep no data"),
            Broker::Postgres(server) => server.restart(),
            Broker::Cloud(_) => unreachable!("an emulator would lose its messages"),
        }
    }

    /// Stops all its processes, or lets them go on.
    pub fn set_frozen(&self, is_frozen: bool) {
        match self {
            Broker::Redis(server) => server.signal(if is_frozen { Signal::STOP } else { Signal::CONT }),
            Broker::Postgres(server) if is_frozen => server.freeze(),
            Broker::Postgres(server) => server.thaw(),
            _ => unreachable!("no plan freezes {}", self.title()),
        }
    }

    /// Has it find that it has no room left, or that it has enough again.
    pub fn set_full(&self, is_full: bool) {
        match self {
            Broker::RabbitMq(server) => {
                let limit: &[&str] = if is_full { &["absolute", "1MB"] } else { &["0.6"] };
                server.ctl(&[&["set_vm_memory_high_watermark"], limit].concat());
            }
            Broker::Redis(server) => {
                drop(server.cli(&["CONFIG", "SET", "maxmemory", if is_full { "1" } else { "0" }]));
            }
            // Hosts do this when its disk is nearly full.
            Broker::Postgres(server) => server.set_read_only(is_full),
            Broker::Cloud(_) | Broker::Cluster(_) => unreachable!("{} has no limit", self.title()),
        }
    }

    /// Deletes the queue, with what waits in it.
    pub fn delete_queue(&self) {
        match self {
            Broker::RabbitMq(server) => server.delete("queues/%2F/celery"),
            Broker::Redis(server) => drop(server.cli(&["DEL", "celery"])),
            Broker::Cluster(cluster) => drop(cluster.owner().cli(&["DEL", "{celeriac}celery"])),
            Broker::Postgres(server) => drop(server.sql("postgres", "CALL celeriac.delete_queue('celery')")),
            Broker::Cloud(cloud) => cloud.delete_queue(),
        }
    }
}
