//! The headers that tell what has happened to a message before: retries, handovers and deliveries.

use celeriac_protocol::{TaskHeaders, TaskMessage};

/// The header of a retry with the id of the task that has failed.
pub const RETRY_OF: &str = "celeriac_retry_of";
/// The header that counts the handovers of a resumable task.
pub(crate) const HANDOVERS: &str = "celeriac_handovers";
/// The header that says since when a task waits for a worker which has it.
pub(crate) const UNKNOWN_SINCE: &str = "celeriac_unknown_since";
/// Headers with these beginnings count the deliveries of a message.
const DELIVERY_COUNTS: [&str; 9] = [
    UNKNOWN_SINCE,
    "x-death",
    "x-first-death-",
    "x-last-death-",
    "x-delivery-count",
    "x-acquired-count",
    "celeriac_alone",
    "celeriac_deliveries",
    "celeriac_dead_letter_reason",
];

/// Whether no retry and no handover has come before this message.
pub(crate) fn is_original(headers: &TaskHeaders) -> bool {
    headers.retries == 0 && [HANDOVERS, RETRY_OF].iter().all(|name| headers.other.get(name).is_none())
}

/// Makes a received message fit to be sent anew, without a delay or an expiry.
pub(crate) fn forget_deliveries(TaskMessage { headers, properties, .. }: &mut TaskMessage) {
    let is_old = |name: &str| {
        DELIVERY_COUNTS.iter().any(|start| name.starts_with(start))
            || ["redelivered", "timestamp_in_ms"].contains(&name)
    };
    headers.other =
        std::mem::take(&mut headers.other).into_iter().filter(|(name, _)| !is_old(name)).collect();
    (headers.eta, headers.expires) = (None, None);
    // RabbitMQ refuses the name of another user.
    (properties.expiration, properties.timestamp, properties.user_id) = (None, None, None);
}
