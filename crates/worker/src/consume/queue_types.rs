//! Finds out the types of the consumed queues, and from these what the dispatch machine may do with each.

use std::collections::HashSet;

use celeriac_broker::{Connection, Error, PREFETCH_REFUSED, QueueKind, SharedPrefetch};

use crate::broker::topology::TaskQueue;
use crate::dispatch::{Broker, QueueRules, Rules};

/// The types of the queues, which their declarations do not always tell.
pub(super) struct QueueTypes {
    /// The queues that are not classic although the app gives them no type.
    replicated: HashSet<String>,
    /// What the broker does with a limit for the whole channel, if the worker asks for one.
    offered: SharedPrefetch,
    /// Whether the broker is RabbitMQ, whose quorum queues *strand* deliveries: after a node's crash, they do not take
    /// back those of a cancelled consumer.
    avoids_stranding: bool,
}

impl QueueTypes {
    pub(super) fn new(rules: &Rules, offered: SharedPrefetch) -> Self {
        QueueTypes {
            replicated: HashSet::new(),
            offered: if rules.is_standard() { offered } else { SharedPrefetch::No },
            avoids_stranding: rules.broker == Broker::Credit,
        }
    }

    /// Asks the broker whether a queue without a declared type is classic. Errors other than a lost connection are
    /// ignored, because the subscription reports them later.
    pub(super) async fn examine(
        &mut self,
        connection: &dyn Connection,
        queue: &TaskQueue,
    ) -> Result<(), Error> {
        if queue.queue.kind != QueueKind::Classic || queue.no_declare {
            return Ok(());
        }
        let Some(amqp) = connection.amqp() else { return Ok(()) };
        match amqp.is_classic(&queue.queue).await {
            Ok(false) => _ = self.replicated.insert(queue.name().to_owned()),
            Err(error @ Error::Lost(_)) => return Err(error),
            Ok(true) | Err(_) => {}
        }
        Ok(())
    }

    pub(super) fn is_classic(&self, queue: &TaskQueue) -> bool {
        queue.queue.kind == QueueKind::Classic && !self.replicated.contains(queue.name())
    }

    /// Only classic queues can share a limit (`celery/worker/consumer/tasks.py`, `qos_global`).
    pub(super) fn sharing(&self, queues: &[TaskQueue]) -> SharedPrefetch {
        if queues.iter().all(|queue| self.is_classic(queue)) { self.offered } else { SharedPrefetch::No }
    }

    /// The rules for one queue. The worker `can_pause`, that is cancel its consumer for a while, unless the broker
    /// could then delete the queue, make another consumer the active one, or lose the position in a stream.
    pub(super) fn rules(&self, task_queue: &TaskQueue, sharing: SharedPrefetch) -> QueueRules {
        let queue = &task_queue.queue;
        let may_go =
            queue.auto_delete || queue.expires.is_some() || queue.arguments.get("x-expires").is_some();
        let is_ordered = queue.kind == QueueKind::Stream || queue.has_single_active_consumer();
        // The type of an undeclared queue is unknown, unless a shared limit works, which proves that it is classic.
        let is_unknown = task_queue.no_declare && sharing != SharedPrefetch::Yes;
        let may_be_quorum = queue.kind != QueueKind::Stream && (is_unknown || !self.is_classic(task_queue));
        QueueRules {
            can_pause: !(task_queue.no_declare || may_go || is_ordered),
            counts_deliveries: !self.is_classic(task_queue),
            drops: drops_messages(task_queue),
            is_ordered,
            may_strand: may_be_quorum && self.avoids_stranding,
        }
    }
}

/// Whether the queue is declared to drop messages: by a TTL, a maximum length, or a delivery limit below 3.
pub(super) fn drops_messages(queue: &TaskQueue) -> bool {
    queue.has_ttl() || queue.has_max_length() || matches!(queue.delivery_limit(), Some(0..3))
}

/// Whether the broker has refused a limit for the whole channel: in general, or because an undeclared queue that the
/// worker took for a classic one is a quorum queue.
pub(super) fn refuses_sharing(error: &Error) -> bool {
    let Error::Lost(reason) = error else { return false };
    [PREFETCH_REFUSED, "does not support global qos"].iter().any(|text| reason.contains(text))
}
