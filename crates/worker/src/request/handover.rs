//! When a resumable task stops, and the message with which it continues.
//!
//! A *handover* stops it at a checkpoint, and sends a copy to its queue. One is due at a shutdown, after
//! `celeriac_handover_after`, and at half of the task's time limit.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_broker::{QueueKind, Transport};
use celeriac_protocol::TaskMessage;
use chrono::DateTime;

use super::headers::{HANDOVERS, RETRY_OF, forget_deliveries};
use super::info::RequestInfo;
use super::policy::CallPolicy;
use super::revokes::Revokes;
use super::task_entry::TaskEntry;
use crate::base::shutdown::{Shutdown, ShutdownHandle};
use crate::broker::topology::Queues;
use crate::settings::Settings;
use crate::task::{Past, Stop};

/// Decides whether a task stops at a checkpoint.
pub(crate) struct Handovers {
    pub shutdown: ShutdownHandle,
    pub revokes: Arc<Revokes>,
    /// `celeriac_handover_after`.
    pub after: Duration,
    pub queues: Queues,
    pub transport: Arc<dyn Transport>,
    /// The warnings that were logged, each as a task's name and the reason why it is not handed over.
    pub warned: Mutex<HashSet<(String, String)>>,
}

impl Handovers {
    /// Whether and why a task that `ran` for so long stops at this checkpoint. `has_progress` says that this run has
    /// stored a checkpoint: the result of a step, or of an item of a loop.
    pub(crate) fn stop(&self, info: &RequestInfo, ran: Duration, has_progress: bool) -> Option<Stop> {
        // Both the soft and the hard time limit are enforced.
        self.stop_before(info.policy.first_limit(true, true), info, ran, has_progress)
    }

    /// The same in a pool that enforces this time limit.
    pub(crate) fn stop_before(
        &self,
        limit: Option<Duration>,
        info: &RequestInfo,
        ran: Duration,
        has_progress: bool,
    ) -> Option<Stop> {
        if has_progress {
            info.progress.advance();
        }
        // A task that has started does not expire, so the check gets the earliest possible time.
        if self.revokes.check(info, DateTime::<chrono::Utc>::MIN_UTC).is_some() {
            return Some(Stop::Revoked);
        }
        let is_ending = self.shutdown.current() != Shutdown::No;
        let is_long = !self.after.is_zero() && ran.as_millis() >= self.after.as_millis();
        // The other half of the limit is for the step or item that began just before.
        let is_near_limit = limit.is_some_and(|limit| ran >= limit / 2);
        // At a shutdown, a handover needs a broker that outlasts this worker.
        let is_due = if is_ending { self.transport.capabilities().durable } else { is_long || is_near_limit };
        if !is_due {
            return None;
        }
        let queue = &info.origin.queue;
        let reason = match self.obstacle(queue) {
            Some(obstacle) => format!("the queue {queue} {obstacle}"),
            None if self.after.is_zero() && !is_ending => "celeriac_handover_after is 0".to_owned(),
            None => return Some(Stop::Handover),
        };
        if lock(&self.warned).insert((info.task.name.clone(), reason.clone())) {
            let when = match limit {
                Some(limit) if !is_ending => format!(" before its time limit of {} s", limit.as_secs_f64()),
                _ => String::new(),
            };
            tracing::warn!("Task {} is not handed over{when}, because {reason}", info.label());
        }
        None
    }

    /// Why a copy in this queue could do harm.
    fn obstacle(&self, name: &str) -> Option<&'static str> {
        let task_queue = self.queues.queue(Some(name));
        let queue = &task_queue.queue;
        if queue.auto_delete || queue.exclusive {
            Some("ends with its workers")
        } else if queue.kind == QueueKind::Stream {
            Some("is a stream, all of whose readers would get the task")
        } else if name.ends_with(".fifo") {
            // SQS delivers each message group of such a queue in order, and the copy would join at its end.
            Some("would let the later tasks of its group pass it")
        } else if task_queue.has_ttl() && self.transport.capabilities().expiry {
            Some("could drop it for its TTL")
        } else if task_queue.has_max_length() && self.transport.capabilities().queue_limits {
            Some("could drop a task for its maximum length")
        } else {
            None
        }
    }
}

impl RequestInfo {
    pub(crate) fn handovers(&self) -> u32 {
        self.headers.other.get(HANDOVERS).and_then(|count| count.as_i64()?.try_into().ok()).unwrap_or(0)
    }

    /// Its options without the changes of remote control.
    pub fn declared_policy(&self, settings: &Settings) -> CallPolicy {
        let declared = TaskEntry::new(&self.task.name, self.task.task.clone(), settings);
        CallPolicy::new(&self.headers, &declared, settings)
    }

    /// What a resumable task is told of its earlier runs. `failed` is the id of a failed task that this one retries.
    pub(crate) fn past(&self) -> Past {
        Past {
            handovers: self.handovers(),
            is_redelivered: self.is_redelivered(),
            failed: self.headers.other.get(RETRY_OF).and_then(|id| id.as_str()).map(str::to_owned),
        }
    }

    /// The copy of its message with which it continues after a handover.
    pub(crate) fn continuation(&self) -> TaskMessage {
        let mut message = self.message();
        forget_deliveries(&mut message);
        message.headers.other.insert(HANDOVERS, self.handovers().saturating_add(1));
        message
    }
}
