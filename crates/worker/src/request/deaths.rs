//! Counts how often a task has died with its process or its worker.
//!
//! Brokers do not know why a delivery failed, so the message itself carries the count. To run the task again,
//! the worker sends a copy with the new count to its queue. After the last delivery, it sends a copy with a
//! reason, which the next worker dead-letters.

use celeriac_broker::DEAD_LETTER_REASON;
use celeriac_protocol::{Map, TaskHeaders, Value};

use super::headers::{ALONE, DEATHS};
use super::info::{Origin, RequestInfo};
use super::progress::{End, Stage};

/// The headers that RabbitMQ adds to a dead-lettered message.
const DEAD_LETTERED: [&str; 7] = [
    "x-death",
    "x-first-death-exchange",
    "x-first-death-queue",
    "x-first-death-reason",
    "x-last-death-exchange",
    "x-last-death-queue",
    "x-last-death-reason",
];

/// Reads a header about deaths. It is ignored in a message that was dead-lettered and then sent to its queue again, so
/// that such a task starts afresh.
fn header<'a>(headers: &'a TaskHeaders, name: &str) -> Option<&'a Value> {
    headers.other.get(name).filter(|_| headers.other.get("x-death").is_none())
}

/// The reason to dead-letter a message instead of running it.
pub(crate) fn dead_letter_reason(headers: &TaskHeaders) -> Option<&str> {
    header(headers, DEAD_LETTER_REASON)?.as_str()
}

/// Whether the broker has delivered a message before, or a worker has sent it again after a crash. The count of such a
/// copy may be 0.
pub(crate) fn is_redelivered(headers: &TaskHeaders, origin: &Origin) -> bool {
    origin.redelivered || headers.other.get(DEATHS).is_some()
}

/// Has the worker that gets a message with these headers dead-letter it.
pub(crate) fn condemn(headers: &mut Map, reason: &str) {
    DEAD_LETTERED.into_iter().for_each(|name| drop(headers.remove(name)));
    headers.insert(DEAD_LETTER_REASON, reason);
}

/// The headers for a copy with this count of deaths. With a reason, the copy does not run again. With `is_alone`, no
/// other task runs beside it. That header holds the number of retries, so that a retry, which inherits it, ignores it.
pub(crate) fn with_deaths(
    info: &RequestInfo,
    count: u32,
    is_alone: bool,
    reason: Option<&str>,
) -> TaskHeaders {
    let mut headers = TaskHeaders::clone(&info.headers);
    for name in DEAD_LETTERED.into_iter().chain([DEAD_LETTER_REASON, ALONE]) {
        headers.other.remove(name);
    }
    headers.other.insert(DEATHS, count);
    if let Some(reason) = reason {
        headers.other.insert(DEAD_LETTER_REASON, reason);
    }
    if is_alone {
        headers.other.insert(ALONE, headers.retries);
    }
    headers
}

impl RequestInfo {
    /// The number of deliveries of its message that ended with the crash of a process. The progress of a resumable task
    /// resets it.
    pub fn fatal_deliveries(&self) -> u32 {
        let count = header(&self.headers, DEATHS).filter(|_| !self.progress.has_advanced());
        count.and_then(|count| count.as_i64()?.try_into().ok()).unwrap_or(0)
    }

    pub(crate) fn is_redelivered(&self) -> bool {
        is_redelivered(&self.headers, &self.origin)
    }

    /// Whether it is a late task whose first delivery this worker has given back. Recovery records that, because the
    /// redelivery would otherwise look like a death.
    pub(crate) fn is_first_return(&self) -> bool {
        let is_returned = !self.is_settled() && self.progress.end() == Some(End::Orderly);
        self.policy.acks_late
            && is_returned
            && !self.origin.redelivered
            && self.progress.stage() != Stage::Scheduled
    }

    /// Whether no other task may run on its worker beside it.
    pub(crate) fn runs_alone(&self) -> bool {
        self.fatal_deliveries() > 0 && header(&self.headers, ALONE) == Some(&self.headers.retries.into())
    }

    /// Whether it fails if its worker dies. Only a task that runs alone is the culprit for certain.
    pub(crate) fn is_last_attempt(&self, max_deliveries: Option<u32>) -> bool {
        self.runs_alone()
            && max_deliveries.is_some_and(|limit| self.fatal_deliveries() >= limit.saturating_sub(1))
    }
}
