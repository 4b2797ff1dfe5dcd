//! Elections between workers that gossip on different exchanges. Most use the *shared* cluster exchange, but those with
//! another serializer have a *separate* one.
//!
//! Each exchange has its own leader, so each would have a winner. A candidate on a separate exchange therefore also
//! sends Celery's event `worker-elect`. Workers of the shared exchange let such a candidate win, as they do with
//! Celery's.

use celeriac_cluster::heart::IDENT;
use celeriac_protocol::{Event, Map, Value};

use super::outbox::Outgoing;
use crate::shared::Consumer;

/// The logical clock of these events. The lowest clock wins, and real ones stay below 2^62, so Celery's workers beat
/// it.
const CLOCK: u64 = 5 << 60;

/// The event `worker-elect` for an election, if this worker is on a separate exchange and others may be candidates too.
pub(super) fn candidacy(consumer: &Consumer, id: &str, topic: &str) -> Option<Outgoing> {
    let cluster = &consumer.cluster;
    // A member that runs celeriac, but looks like one of Celery's from here, may be on another exchange.
    let has_others = || {
        cluster.members().iter().any(|one| one.celeriac.is_none() && one.sw_ident.as_deref() == Some(IDENT))
    };
    let fields =
        [("id", id.into()), ("topic", topic.into()), ("action", Value::Null), ("cver", Value::Int(1))];
    (cluster.exchange.is_separate() && has_others()).then(|| Outgoing::Event {
        hostname: consumer.hostname().into(),
        pid: Some(crate::base::main_pid::get().into()),
        clock: Some(CLOCK),
        kind: "worker-elect",
        fields: Map::from_iter(fields),
    })
}

/// Whether to ignore an event: it is such a candidacy, which is meant only for the workers of the shared exchange.
pub(super) fn is_own_candidacy(consumer: &Consumer, event: &Event) -> bool {
    event.clock == Some(CLOCK) && consumer.cluster.exchange.is_separate()
}
