use std::sync::{Arc, LazyLock};

use celeriac_broker::Transport;
use celeriac_broker::conformance::Fixture;
use celeriac_testkit::Redis;

use crate::secure::{let_in, rules};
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

    /// A database without notifications, where sessions wait in line.
    fn untracked() -> Self {
        let server = celeriac_testkit::redis();
        server.cli(
            &[&["ACL", "SETUSER", "untracked", "on", ">word"], &rules()[..], &["-client|tracking"]].concat(),
        );
        Place { url: server.fresh_url().replace("redis://", "redis://untracked:word@") }
    }

    /// A cluster, with a hash tag of its own.
    fn tag() -> Self {
        let prefix = format!("?global_keyprefix={{{}}}", celeriac_testkit::unique_name());
        Place { url: celeriac_testkit::redis_cluster().url(&prefix) }
    }
}

impl Fixture for Place {
    fn transport(&self) -> Arc<dyn Transport> {
        Arc::new(transport(&self.url))
    }
}

celeriac_broker::conformance_suite!(Place::database());

mod untracked {
    use super::Place;

    celeriac_broker::conformance_suite! { @expand Some(Place::untracked());
        declaring: exclusive_queues_end_with_their_connection, auto_delete_queues_end_with_their_last_consumer;
        lifecycle: closed_sessions_requeue, closed_connections_requeue, dropped_connections_requeue,
            unsubscribing_stops_deliveries, deleted_queues_cancel_consumers, exclusive_consumer,
            consumers_share_a_queue, without_acknowledgements, abandoned_calls_are_harmless;
        load: order_is_kept, connections_wake_each_other, short_sessions_lose_nothing;
        routing: mailboxes;
        settling: ack_through_several_queues, requeued_is_redelivered;
    }
}

mod cluster {
    use super::Place;

    celeriac_broker::conformance_suite!(Place::tag());
}
