//! The headers that tell what has happened to a message before: retries, handovers and deliveries.

use celeriac_broker::DEAD_LETTER_REASON;
use celeriac_protocol::{Map, Message, TaskHeaders, TaskMessage};

/// The header of a retry with the id of the task that has failed.
pub const RETRY_OF: &str = "celeriac_retry_of";
/// The header that counts the handovers of a resumable task.
pub(crate) const HANDOVERS: &str = "celeriac_handovers";
/// The header that says since when a task waits for a worker which has it.
pub(crate) const UNKNOWN_SINCE: &str = "celeriac_unknown_since";
/// The header with the number of deliveries that ended with the crash of a process or worker.
pub(super) const DEATHS: &str = "celeriac_deliveries";
/// The header of a task that is suspected of killing workers, and so runs with no other beside it. Its value is the
/// number of retries, so that a retry, which inherits all headers, can tell that it is not meant.
pub(super) const ALONE: &str = "celeriac_alone";
/// The headers in which a quorum queue counts the deliveries of a message.
pub(crate) const QUEUE_COUNTS: [&str; 2] = ["x-delivery-count", "x-acquired-count"];
/// The beginnings of the headers that RabbitMQ adds to a dead-lettered message.
const DEAD_LETTERED: [&str; 3] = ["x-death", "x-first-death-", "x-last-death-"];

/// Whether no retry and no handover has come before this message.
pub(crate) fn is_original(headers: &TaskHeaders) -> bool {
    headers.retries == 0 && [HANDOVERS, RETRY_OF].iter().all(|name| headers.other.get(name).is_none())
}

/// How often a quorum queue has taken a message back.
pub(crate) fn delivery_count(headers: &Map) -> Option<i64> {
    headers.get(QUEUE_COUNTS[0])?.as_i64()
}

/// Removes the traces of delayed delivery from the headers. RabbitMQ before 4.0 takes a retry that has them
/// for a message that is dead-lettered in a cycle, and drops it.
pub(crate) fn forget_delay(headers: &mut Map) {
    remove_by_prefix(headers, &DEAD_LETTERED);
}

/// Makes a received message fit to be sent to its queue again, without that queue's counts.
pub(crate) fn forget_queue_counts(message: &mut Message) {
    QUEUE_COUNTS.into_iter().for_each(|count| drop(message.headers.remove(count)));
    // RabbitMQ refuses the name of another user.
    message.properties.user_id = None;
}

/// Makes a received message fit to be sent anew, without any count, delay or expiry.
pub(crate) fn forget_deliveries(TaskMessage { headers, properties, .. }: &mut TaskMessage) {
    let own = [UNKNOWN_SINCE, ALONE, DEATHS, DEAD_LETTER_REASON];
    remove_by_prefix(&mut headers.other, &[&own[..], &DEAD_LETTERED, &QUEUE_COUNTS].concat());
    headers.other.remove("redelivered");
    headers.other.remove("timestamp_in_ms");
    (headers.eta, headers.expires) = (None, None);
    // RabbitMQ refuses the name of another user.
    (properties.expiration, properties.timestamp, properties.user_id) = (None, None, None);
}

fn remove_by_prefix(headers: &mut Map, prefixes: &[&str]) {
    let matches = |name: &str| prefixes.iter().any(|prefix| name.starts_with(prefix));
    *headers = std::mem::take(headers).into_iter().filter(|(name, _)| !matches(name)).collect();
}
