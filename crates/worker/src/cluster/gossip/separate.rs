//! Elections between workers of a separate cluster exchange and those of the shared one.
//!
//! Each exchange has its own leader, so each would have a winner. A candidate on a separate exchange therefore
//! also stands in Celery's way. Workers of the shared exchange let such a candidate win, as they do with Celery's.

use celeriac_cluster::heart::IDENT;
use celeriac_protocol::{Event, Map, Value};

use super::outbox::Outgoing;
use crate::shared::Consumer;

/// The clock of these candidacies. Real ones stay below 2^62, so any candidate of Celery's beats it.
const CLOCK: u64 = 5 << 60;

/// The event by which this worker stands, if workers of another exchange may stand, too.
pub(super) fn candidacy(consumer: &Consumer, id: &str, topic: &str) -> Option<Outgoing> {
    let cluster = &consumer.cluster;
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

/// Whether an event is such a candidacy, and means nothing on this worker's exchange.
pub(super) fn is_own_candidacy(consumer: &Consumer, event: &Event) -> bool {
    event.clock == Some(CLOCK) && consumer.cluster.exchange.is_separate()
}
