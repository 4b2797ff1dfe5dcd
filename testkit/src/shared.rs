//! The servers that tests share. Each test is a process, so `cargo xtask test` starts the slow ones and passes their ports.
//! Without it, a process starts its own, which die with it.

use std::env;
use std::sync::OnceLock;

use crate::{Moto, Postgres, Pubsub, RabbitMq, Redis, RedisCluster};

const RABBITMQ: &str = "CELERIAC_TEST_RABBITMQ_PORTS";
const REDIS_CLUSTER: &str = "CELERIAC_TEST_REDIS_CLUSTER_PORTS";
const MOTO: &str = "CELERIAC_TEST_MOTO_PORT";
const POSTGRES: &str = "CELERIAC_TEST_POSTGRES_PORT";
const PUBSUB: &str = "CELERIAC_TEST_PUBSUB_PORT";

/// The servers of a test run.
#[derive(Debug)]
pub struct SharedServers {
    rabbitmq: RabbitMq,
    postgres: Option<Postgres>,
    redis_cluster: Option<RedisCluster>,
    moto: Option<Moto>,
    pubsub: Option<Pubsub>,
}

impl SharedServers {
    /// Starts RabbitMQ.
    pub fn start() -> Self {
        Self { rabbitmq: RabbitMq::start(), postgres: None, redis_cluster: None, moto: None, pubsub: None }
    }

    /// Starts PostgreSQL too.
    pub fn with_postgres(self) -> Self {
        Self { postgres: Some(start_postgres()), ..self }
    }

    /// Starts a Redis Cluster too.
    pub fn with_redis_cluster(self) -> Self {
        Self { redis_cluster: Some(RedisCluster::start()), ..self }
    }

    /// Starts moto too, and the emulator of Pub/Sub if it is installed.
    pub fn with_clouds(self) -> Self {
        Self { moto: Some(start_moto()), pubsub: Pubsub::launch(), ..self }
    }

    /// The environment variables by which tests find them.
    pub fn variables(&self) -> Vec<(&'static str, String)> {
        let mut all = vec![(RABBITMQ, vec![self.rabbitmq.port(), self.rabbitmq.management_port()])];
        all.extend(self.redis_cluster.iter().map(|cluster| (REDIS_CLUSTER, cluster.ports())));
        all.extend(self.moto.iter().map(|moto| (MOTO, vec![moto.port()])));
        all.extend(self.pubsub.iter().map(|pubsub| (PUBSUB, vec![pubsub.port()])));
        all.extend(self.postgres.iter().map(|postgres| (POSTGRES, vec![postgres.port()])));
        let joined = |ports: Vec<u16>| ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",");
        all.into_iter().map(|(name, ports)| (name, joined(ports))).collect()
    }
}

/// RabbitMQ. Each test takes a [`Vhost`](crate::Vhost) of its own.
pub fn rabbitmq() -> &'static RabbitMq {
    static SERVER: OnceLock<RabbitMq> = OnceLock::new();
    SERVER
        .get_or_init(|| ports(RABBITMQ).map_or_else(RabbitMq::start, |[amqp, http]| RabbitMq::at(amqp, http)))
}

/// The Redis of this process. Each test takes a [`fresh_url`](Redis::fresh_url) of its own.
pub fn redis() -> &'static Redis {
    static SERVER: OnceLock<Redis> = OnceLock::new();
    SERVER.get_or_init(Redis::start_without_fsync)
}

/// A cluster in which nothing moves. Each test takes a hash tag of its own.
pub fn redis_cluster() -> &'static RedisCluster {
    static CLUSTER: OnceLock<RedisCluster> = OnceLock::new();
    CLUSTER.get_or_init(|| ports(REDIS_CLUSTER).map_or_else(RedisCluster::start, RedisCluster::at))
}

/// moto, with the bucket `large`. Each test takes a prefix of its own.
pub fn moto() -> &'static Moto {
    static SERVER: OnceLock<Moto> = OnceLock::new();
    SERVER.get_or_init(|| ports(MOTO).map_or_else(start_moto, |[port]| Moto::at(port)))
}

/// The emulator of Pub/Sub, or `None` as from [`Pubsub::start`]. Each test takes a [`fresh_url`](Pubsub::fresh_url).
pub fn pubsub() -> Option<&'static Pubsub> {
    static SERVER: OnceLock<Option<Pubsub>> = OnceLock::new();
    SERVER.get_or_init(|| ports(PUBSUB).map_or_else(Pubsub::start, |[port]| Some(Pubsub::at(port)))).as_ref()
}

/// PostgreSQL. Each test takes a [`fresh_database`](Postgres::fresh_database) or a
/// [`fresh_django_database`](Postgres::fresh_django_database).
pub fn postgres() -> &'static Postgres {
    static SERVER: OnceLock<Postgres> = OnceLock::new();
    SERVER.get_or_init(|| ports(POSTGRES).map_or_else(start_postgres, |[port]| Postgres::at(port)))
}

fn start_postgres() -> Postgres {
    Postgres::start().with_django()
}

fn start_moto() -> Moto {
    let moto = Moto::start();
    moto.boto("s3.create_bucket(Bucket='large')");
    moto
}

fn ports<const N: usize>(variable: &str) -> Option<[u16; N]> {
    let ports: Vec<_> =
        env::var(variable).ok()?.split(',').map(|port| port.parse().expect(variable)).collect();
    Some(ports.try_into().expect(variable))
}
