//! Counts how often a task has died with its process or its worker.
//!
//! Brokers do not know why a delivery failed, so the message itself carries the count. To run the task again,
//! the worker sends a copy with the new count to its queue. After the last delivery, it sends a copy with a
//! reason, which the next worker dead-letters.

use celeriac_protocol::{Map, TaskHeaders, Value};

use super::info::RequestInfo;
use super::progress::{End, Stage};

/// The header with the number of deliveries that ended with a death.
const COUNT: &str = "celeriac_deliveries";
/// The header with the reason to dead-letter a message.
const REASON: &str = celeriac_broker::DEAD_LETTER_REASON;
/// The header of a task that runs alone. It has the number of retries, because a retry inherits all headers.
const ALONE: &str = "celeriac_alone";
/// The headers that RabbitMQ adds to a dead-lettered message. If it is sent to its queue again, the count
/// starts again.
const DEAD_LETTERED: [&str; 7] = [
    "x-death",
    "x-first-death-exchange",
    "x-first-death-queue",
    "x-first-death-reason",
    "x-last-death-exchange",
    "x-last-death-queue",
    "x-last-death-reason",
];

fn header<'a>(headers: &'a TaskHeaders, name: &str) -> Option<&'a Value> {
    headers.other.get(name).filter(|_| headers.other.get("x-death").is_none())
}

/// The reason to dead-letter a message instead of running it.
pub(crate) fn dead_letter_reason(headers: &TaskHeaders) -> Option<&str> {
    header(headers, REASON)?.as_str()
}

/// Has the worker that gets a message with these headers dead-letter it.
pub(crate) fn condemn(headers: &mut Map, reason: &str) {
    DEAD_LETTERED.into_iter().for_each(|name| drop(headers.remove(name)));
    headers.insert(REASON, reason);
}

/// The headers for a copy with this count. With a reason, it does not run again.
pub(crate) fn with_deaths(
    info: &RequestInfo,
    count: u32,
    is_alone: bool,
    reason: Option<&str>,
) -> TaskHeaders {
    let mut headers = TaskHeaders::clone(&info.headers);
    for name in DEAD_LETTERED.into_iter().chain([REASON, ALONE]) {
        headers.other.remove(name);
    }
    headers.other.insert(COUNT, count);
    if let Some(reason) = reason {
        headers.other.insert(REASON, reason);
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
        let count = header(&self.headers, COUNT).filter(|_| !self.progress.has_advanced());
        count.and_then(|count| count.as_i64()?.try_into().ok()).unwrap_or(0)
    }

    /// Whether it is a late task whose first delivery this worker has given back, which would look like a death.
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
