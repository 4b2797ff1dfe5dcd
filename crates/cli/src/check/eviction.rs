//! Whether a Redis that is full deletes queues.

use celeriac_broker::BrokerUrl;
use celeriac_broker::description::kombu::QUEUE_EXPIRY;
use celeriac_worker::TaskQueue;

use super::findings::About;

const SUBJECT: &str = "eviction";

/// `policy` is the server's `maxmemory-policy`, if it tells.
pub fn report(policy: Option<&str>, url: &str, queues: &[TaskQueue], about: &mut About<'_>) {
    let Some(policy) = policy else {
        return about.not_checked(SUBJECT, "the server does not tell this user its maxmemory-policy");
    };
    let expiring = queues.iter().filter(|queue| queue.queue.expires.is_some() && has_queue_expiry(url));
    let expiring: Vec<_> = expiring.map(TaskQueue::name).collect();
    let deletes = format!("maxmemory-policy is {policy}, so Redis deletes queues");
    if policy.starts_with("allkeys") {
        about
            .warning(SUBJECT, format!("{deletes} with their tasks when it is full"))
            .advise("Set maxmemory-policy to noeviction.");
    } else if policy.starts_with("volatile") && !expiring.is_empty() {
        about
            .warning(SUBJECT, format!("{deletes} that expire when it is full: {}", expiring.join(", ")))
            .advise("Set maxmemory-policy to noeviction, or remove `expires` from these queues.");
    } else {
        about.ok(SUBJECT, "Redis deletes no queue when it is full");
    }
}

fn has_queue_expiry(url: &str) -> bool {
    let is_off = |value: &str| ["false", "0", "no"].contains(&&*value.to_ascii_lowercase());
    !url.split(';').flat_map(BrokerUrl::parse).any(|url| url.parameter(QUEUE_EXPIRY).is_some_and(is_off))
}
