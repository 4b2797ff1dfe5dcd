//! Starts real brokers and Python Celery for the tests of celeriac.
//!
//! Every server listens on a private port of 127.0.0.1, keeps its files in a temporary folder, and dies with the
//! process that started it, even when that is killed. Linux only: `setpriv` of util-linux ties the lives together.
//!
//! The calls block and panic with a full message when they cannot do their work: a test has no better answer.

mod amqp;
mod artifact;
mod celery;
mod dead;
mod flower;
mod management;
mod marked;
mod metrics;
mod moto;
mod poll;
mod port;
mod postgres;
mod process;
mod proxy;
mod pubsub;
mod python;
mod rabbitmq;
mod redis;
mod redis_cluster;
mod resolver;
mod sentinels;
mod shared;
mod skip;
mod temp;
mod tier;
mod tls;

pub use amqp::{AmqpProbe, Field, Queue, TaskMessage};
pub use artifact::{
    BUILT, FEATURES, WITH_CLOUDS, WITHOUT_CLOUDS, as_cargo, cargo, cargo_bin, example_bin, workspace_root,
};
pub use celery::CeleryWorker;
pub use dead::{DeadAddress, drop_packets};
pub use flower::Flower;
pub use management::Vhost;
pub use marked::Marked;
pub use metrics::Totals;
pub use moto::Moto;
pub use poll::eventually;
pub use port::free_port;
pub use postgres::{PgBouncer, Postgres};
pub use process::{Process, Signal};
pub use proxy::{Proxy, ProxyConnection};
pub use pubsub::Pubsub;
pub use python::{PYAPP, Python};
pub use rabbitmq::{RABBITMQ, RabbitMq, RabbitMqCluster, rabbitmq_root};
pub use redis::{Redis, RedisTraffic};
pub use redis_cluster::RedisCluster;
pub use resolver::Resolver;
pub use sentinels::Sentinels;
pub use shared::{SharedServers, moto, postgres, pubsub, rabbitmq, redis, redis_cluster};
pub use skip::{SKIPPED, skip};
pub use temp::{TempDir, unique_name};
pub use tier::QUICK;
pub use tls::Tls;
