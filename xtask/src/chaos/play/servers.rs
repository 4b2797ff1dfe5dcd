//! The broker, the result store and the limit store of a deployment.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use celeriac_testkit::{
    PgBouncer, Postgres, Process, RabbitMq, RabbitMqCluster, Redis, Sentinels, Vhost, eventually, unique_name,
};
use serde_json::json;

use super::names::LIVE;
use crate::broker::Broker;
use crate::chaos::history::sleep;
use crate::chaos::plan::{Deployment, Kind, LimitStore, Store, Target};

/// That of a user whose login a fault refuses.
pub const PASSWORD: &str = "secret";

/// Nodes notice a partition within 10 s instead of 75 s, and the one that is alone closes its connections.
const CLUSTER: &str = "net_ticktime = 8\ncluster_partition_handling = pause_minority\n";
const PATIENCE: Duration = Duration::from_secs(60);

/// A broker that is a file has no server.
pub struct Servers {
    /// Other clients of a Redis that is the broker.
    _neighbours: Vec<Process>,
    /// Former primaries that still have connections.
    demoted: Mutex<Vec<Redis>>,
    /// The standby of PostgreSQL, and after a failover the former primary.
    pub spare: Mutex<Option<Postgres>>,
    pooler: Option<PgBouncer>,
    pub cluster: Option<RabbitMqCluster>,
    pub vhost: Option<(Vhost, Arc<RabbitMq>)>,
    broker: Mutex<Option<Broker>>,
    store: Mutex<Option<Broker>>,
    limits: Mutex<Option<Broker>>,
    pub sentinels: Option<Sentinels>,
    /// The app's own user on the server that will refuse it.
    user: Option<(Target, String)>,
    limit_store: Option<LimitStore>,
    has_sql_store: bool,
}

/// Where the servers are reached.
pub struct Ports {
    pub host: &'static str,
    pub broker: Vec<u16>,
    pub store: Option<u16>,
}

impl Servers {
    pub fn start(deployment: &Deployment) -> Self {
        let cluster = (deployment.broker == "rabbitmq-cluster").then(|| RabbitMqCluster::start(3, CLUSTER));
        let vhost = shared_rabbitmq(deployment).map(|server| (server.vhost(), server));
        let broker = match deployment.broker {
            _ if vhost.is_some() => None,
            "rabbitmq-cluster" | "sqlite" => None,
            "redis" => Some(redis()),
            name => Some(Broker::start(name)),
        };
        let rabbitmq = match &broker {
            Some(Broker::RabbitMq(server)) => Some(&**server),
            Some(Broker::Cloud(cloud)) => {
                cloud.mark_redeliveries();
                None
            }
            _ => cluster.as_ref().map(|cluster| &cluster.nodes()[0]),
        };
        let place =
            vhost.as_ref().map(|(vhost, server)| (&**server, vhost.name())).or(rabbitmq.zip(Some("%2F")));
        if let Some(((server, vhost), policy)) = place.zip(deployment.policy.as_ref()) {
            let policy = json!({"pattern": "^celery$", "apply-to": "queues", "definition": policy});
            server.put(&format!("policies/{vhost}/tasks"), &policy);
        }
        vhost.iter().filter(|_| deployment.has_catch_all).for_each(|(vhost, _)| vhost.keep_unroutable());
        let mut neighbours = Vec::new();
        if let Some(Broker::Redis(server)) = &broker {
            neighbours.extend(deployment.has_catch_all.then(|| server.listen_to_all()));
            neighbours.extend(deployment.has_cache.then(|| server.start_busy_cache()));
        }
        Servers {
            _neighbours: neighbours,
            demoted: Mutex::default(),
            spare: Mutex::default(),
            pooler: broker
                .as_ref()
                .filter(|_| deployment.has_pooler)
                .map(|one| PgBouncer::start_before(one.port())),
            cluster,
            vhost,
            broker: broker.into(),
            store: (deployment.store == Store::Redis).then(redis).into(),
            limits: Mutex::new(match deployment.limits {
                Some(LimitStore::Redis) => Some(redis()),
                Some(LimitStore::Postgres) => Some(Broker::start("postgresql")),
                _ => None,
            }),
            sentinels: (deployment.limits == Some(LimitStore::Sentinels)).then(Sentinels::start).inspect(
                |sentinels| {
                    sentinels.set_down_after(Duration::from_secs(5));
                    sentinels.settled();
                },
            ),
            user: deployment
                .faults()
                .find(|fault| {
                    matches!(fault.kind, Kind::RefuseLogins | Kind::LockOut | Kind::LimitConnections)
                })
                .map(|fault| (fault.target, format!("app_{}", unique_name()))),
            limit_store: deployment.limits,
            has_sql_store: deployment.store == Store::Sql,
        }
    }

    /// The app's own user on a server.
    pub fn user(&self, target: Target) -> Option<&str> {
        self.user.as_ref().filter(|(server, _)| *server == target).map(|(_, user)| user.as_str())
    }

    /// Has a replica take the place of a Redis, which becomes its replica and keeps its connections.
    pub fn switch_over(&self, primary: &mut Redis) {
        let replica = replica_of(primary);
        primary.cli(&["FAILOVER"]);
        eventually(PATIENCE, "the replica is the primary", || {
            let is_over = primary.cli(&["INFO"]).contains("master_failover_state:no-failover");
            (is_over && replica.cli(&["INFO"]).contains("role:master")).then_some(())
        });
        replica.cli(&["DEL", "replicated"]);
        self.demoted.lock().unwrap_or_else(PoisonError::into_inner).push(std::mem::replace(primary, replica));
    }

    /// A fault holds the lock of its server.
    pub fn server(&self, target: Target) -> MutexGuard<'_, Option<Broker>> {
        let server = match target {
            Target::Store => &self.store,
            Target::Limits => &self.limits,
            _ => &self.broker,
        };
        server.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn ports(&self) -> Ports {
        let nodes = self.cluster.iter().flat_map(RabbitMqCluster::nodes).map(|node| node.port());
        let nodes = nodes.chain(self.vhost.iter().map(|(_, server)| server.port()));
        let port = |target| self.server(target).as_ref().map(Broker::port);
        let broker = self.pooler.as_ref().map(PgBouncer::port).or(port(Target::Broker));
        Ports { host: LIVE, broker: nodes.chain(broker).collect(), store: port(Target::Store) }
    }

    /// The variables that lead `app.py` to the servers by these ports. It replaces `NUMBER` by that of its store.
    pub fn variables(&self, ports: &Ports, files: &Path) -> Vec<(&'static str, String)> {
        let (server, files) = (self.server(Target::Broker), files.display());
        let [login, store_login] = [Target::Broker, Target::Store]
            .map(|target| self.user(target).map(|user| format!("{user}:{PASSWORD}@")));
        let (host, store_login) = (ports.host, store_login.unwrap_or_default());
        let urls = |scheme: &str, usual_login: &str, path: &str| {
            let login = login.as_deref().unwrap_or(usual_login);
            let urls = ports.broker.iter().map(|port| format!("{scheme}://{login}{host}:{port}/{path}"));
            vec![("BROKER", Vec::from_iter(urls).join(";"))]
        };
        let mut variables = match (&*server, &ports.broker[..]) {
            (_, []) => vec![("BROKER", format!("sqla+sqlite:///{files}/broker.db"))],
            (Some(cloud @ Broker::Cloud(_)), &[port]) => {
                [vec![("BROKER", cloud.url(port))], cloud.env(port)].concat()
            }
            (Some(Broker::Redis(_)), _) => urls("redis", "", "0"),
            (Some(Broker::Cluster(cluster)), _) => vec![("BROKER", cluster.url(""))],
            (Some(Broker::Postgres(_)), _) => {
                let hosts =
                    Vec::from_iter(ports.broker.iter().map(|port| format!("{host}:{port}"))).join(",");
                let login = login.as_deref().unwrap_or("celeriac:secret@");
                vec![("BROKER", format!("postgresql://{login}{hosts}/postgres"))]
            }
            _ => urls("amqp", "guest:guest@", self.vhost.as_ref().map_or("/", |(vhost, _)| vhost.name())),
        };
        variables.extend(
            ports.store.map(|port| ("BACKEND", format!("redis://{store_login}{host}:{port}/NUMBER"))),
        );
        if let (Some(Broker::Cluster(cluster)), Some(_)) = (&*server, ports.store) {
            variables.push(("BACKEND", cluster.url("")));
        }
        variables.extend(
            self.has_sql_store.then(|| ("BACKEND", format!("db+sqlite:///{files}/resultsNUMBER.db"))),
        );
        let limits = [
            self.server(Target::Limits).as_ref().map(|one| one.url(one.port())),
            self.sentinels.as_ref().map(|all| all.url(0, &format!("?master_name={}", Sentinels::MASTER))),
            match self.limit_store {
                Some(LimitStore::Sqlite) => Some(format!("sqlite:///{files}/limits.db")),
                Some(LimitStore::Broker) => variables.first().map(|(_, broker)| broker.clone()),
                _ => None,
            },
        ];
        variables.extend(limits.into_iter().flatten().map(|url| ("CELERIAC_LIMITS_URL", url)));
        variables
    }
}

/// The one RabbitMQ for all deployments whose faults spare it. It runs as long as anybody has it.
pub fn shared_rabbitmq(deployment: &Deployment) -> Option<Arc<RabbitMq>> {
    static SHARED: Mutex<Weak<RabbitMq>> = Mutex::new(Weak::new());
    if deployment.broker != "rabbitmq" || deployment.hits_broker() {
        return None;
    }
    let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
    let server = shared.upgrade().unwrap_or_else(|| Arc::new(RabbitMq::start_plain()));
    *shared = Arc::downgrade(&server);
    Some(server)
}

/// A Redis that waits for a busy disk would answer late, and lose writes when it is killed.
fn redis() -> Broker {
    Broker::Redis(Redis::start_without_fsync())
}

/// Starts a replica, and waits until it gets the changes. Both then have the key `replicated`.
fn replica_of(master: &Redis) -> Redis {
    let replica = Redis::start_without_fsync();
    master.cli(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    replica.cli(&["REPLICAOF", "127.0.0.1", &master.port().to_string()]);
    eventually(PATIENCE, "the replica has the data", || {
        let info = replica.cli(&["INFO"]);
        let signs = ["master_link_status:up", "aof_rewrite_in_progress:0", "aof_rewrite_scheduled:0"];
        signs.iter().all(|sign| info.contains(sign)).then_some(())
    });
    // The link is up before the master sends the changes since its snapshot, by up to a second.
    master.cli(&["SET", "replicated", "yes"]);
    eventually(PATIENCE, "the replica gets changes", || {
        replica.cli(&["GET", "replicated"]).contains("yes").then_some(())
    });
    replica
}

/// Kills a Redis, and returns a replica that lacks its last seconds.
pub fn fail_over(master: &Redis, lost_seconds: f64) -> Redis {
    let replica = replica_of(master);
    if lost_seconds > 0.0 {
        replica.cli(&["REPLICAOF", "NO", "ONE"]);
        sleep(lost_seconds);
    }
    master.kill();
    eventually(PATIENCE, "the replica has read all that was sent", || {
        (!replica.cli(&["INFO"]).contains("master_link_status:up")).then_some(())
    });
    replica.cli(&["REPLICAOF", "NO", "ONE"]);
    replica.cli(&["DEL", "replicated"]);
    replica
}
