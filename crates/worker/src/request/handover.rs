//! When a resumable task stops, and the message with which it continues.

use std::sync::{Arc, Once};
use std::time::Duration;

use celeriac_broker::QueueKind;
use celeriac_protocol::TaskMessage;
use chrono::DateTime;

use super::info::RequestInfo;
use super::revokes::Revokes;
use crate::broker::topology::Queues;
use crate::failed::{HANDOVERS, RETRY_OF, forget_deliveries};
use crate::task::{Past, Stop};
use crate::worker::shutdown::{Shutdown, ShutdownHandle};

/// Decides whether a task stops at a checkpoint.
pub(crate) struct Handovers {
    pub shutdown: ShutdownHandle,
    pub revokes: Arc<Revokes>,
    /// `celeriac_handover_after`.
    pub after: Duration,
    pub queues: Queues,
    /// Whether the broker outlasts the worker.
    pub is_durable: bool,
    /// The worker says once that a queue's bound overrides `after`.
    pub notice: Once,
}

impl Handovers {
    /// `has_progress` says that this run has stored a step or an item.
    pub(crate) fn stop(&self, info: &RequestInfo, ran: Duration, has_progress: bool) -> Option<Stop> {
        if has_progress {
            info.progress.advance();
        }
        // A task that has started does not expire.
        if self.revokes.check(info, DateTime::<chrono::Utc>::MIN_UTC).is_some() {
            return Some(Stop::Revoked);
        }
        let is_due = match self.shutdown.current() {
            Shutdown::No => self.has_run_out(info, ran),
            _ => self.is_durable,
        };
        (is_due && self.takes_copies(&info.origin.queue)).then_some(Stop::Handover)
    }

    /// A bounded queue may drop or refuse the copy, or drop another task for it. Only a shutdown is worth that risk.
    fn has_run_out(&self, info: &RequestInfo, ran: Duration) -> bool {
        if self.after.is_zero() || ran.as_millis() < self.after.as_millis() {
            return false;
        }
        let queue = &info.origin.queue;
        let is_bounded = self.queues.queue(Some(queue)).is_bounded();
        if is_bounded {
            self.notice.call_once(|| {
                tracing::warn!(
                    "Task {} runs beyond celeriac_handover_after, because the queue {queue} has a TTL or a maximum length",
                    info.label()
                );
            });
        }
        !is_bounded
    }

    /// A temporary queue ends with this worker, and every reader of a stream would get the copy. In a FIFO queue of SQS,
    /// the later tasks of its group would pass it.
    fn takes_copies(&self, name: &str) -> bool {
        let queue = self.queues.queue(Some(name)).queue;
        !(queue.auto_delete || queue.exclusive || queue.kind == QueueKind::Stream || name.ends_with(".fifo"))
    }
}

impl RequestInfo {
    /// The number of messages of its call that a handover has replaced.
    pub(crate) fn handovers(&self) -> u32 {
        self.headers.other.get(HANDOVERS).and_then(|count| count.as_i64()?.try_into().ok()).unwrap_or(0)
    }

    pub(crate) fn past(&self) -> Past {
        Past {
            handovers: self.handovers(),
            is_repeated: self.origin.redelivered || self.fatal_deliveries() > 0,
            failed: self.headers.other.get(RETRY_OF).and_then(|id| id.as_str()).map(str::to_owned),
        }
    }

    pub(crate) fn continuation(&self) -> TaskMessage {
        let mut message = self.message();
        forget_deliveries(&mut message);
        message.headers.other.insert(HANDOVERS, self.handovers().saturating_add(1));
        message
    }
}
