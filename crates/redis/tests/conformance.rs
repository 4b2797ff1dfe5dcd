use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use celeriac_broker::Transport;
use celeriac_broker::conformance::Fixture;
use celeriac_testkit::Redis;

use crate::secure::let_in;
use crate::support::transport;

/// Where one test works, apart from all others.
struct Place {
    url: String,
}

impl Place {
    /// A database, used with the permissions that docs/brokers/redis.md lists, and as strict with scripts as Dragonfly and
    /// ElastiCache Serverless.
    fn database() -> Self {
        static SERVER: LazyLock<Redis> = LazyLock::new(|| celeriac_testkit::redis().with_strict_scripts());
        let_in(&SERVER, "suite");
        Place { url: SERVER.fresh_url().replace("redis://", "redis://suite:word@") }
    }

    /// A cluster, with a hash tag of its own.
    fn tag() -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let prefix = format!("?global_keyprefix={{{}}}", NEXT.fetch_add(1, Ordering::Relaxed));
        Place { url: celeriac_testkit::redis_cluster().url(&prefix) }
    }
}

impl Fixture for Place {
    fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(transport(&self.url))
    }
}

celeriac_broker::conformance_suite!(Place::database());

mod cluster {
    use super::Place;

    celeriac_broker::conformance_suite!(Place::tag());
}
