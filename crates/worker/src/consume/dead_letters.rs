//! Counts how often a task has crashed its process (`celeriac_max_deliveries`).
//!
//! Brokers do not know why a delivery failed, so the message itself carries the count. To run the task again,
//! the worker sends a copy with the new count to its queue. After the last delivery, it sends a copy with a
//! reason, which the next worker dead-letters.

use celeriac_protocol::{TaskHeaders, TaskMessage};

use crate::publish::Producer;
use crate::request::{Origin, Request, RequestInfo};

/// The header with the number of deliveries that ended with the crash of a process.
const COUNT: &str = "celeriac_deliveries";
/// The header with the reason to dead-letter a message.
const REASON: &str = "celeriac_dead_letter_reason";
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

fn was_dead_lettered(headers: &TaskHeaders) -> bool {
    headers.other.get("x-death").is_some()
}

/// The reason to dead-letter a message instead of running it.
pub(super) fn dead_letter_reason(headers: &TaskHeaders) -> Option<&str> {
    headers.other.get(REASON)?.as_str().filter(|_| !was_dead_lettered(headers))
}

impl RequestInfo {
    /// The number of deliveries of its message that ended with the crash of a process.
    pub fn fatal_deliveries(&self) -> u32 {
        let count = self.headers.other.get(COUNT).and_then(celeriac_protocol::Value::as_i64);
        count
            .filter(|_| !was_dead_lettered(&self.headers))
            .and_then(|count| count.try_into().ok())
            .unwrap_or(0)
    }
}

impl Request {
    /// Returns it to the end of its queue with this count of fatal deliveries. With a reason, it does not run
    /// again.
    pub async fn give_back_counted(&mut self, producer: &Producer, deliveries: u32, reason: Option<&str>) {
        let info = self.info.clone();
        let mut headers = TaskHeaders::clone(&info.headers);
        for name in DEAD_LETTERED {
            headers.other.remove(name);
        }
        headers.other.insert(COUNT, deliveries);
        headers.other.remove(REASON);
        if let Some(reason) = reason {
            headers.other.insert(REASON, reason);
        }
        // Its own exchange may route to other queues as well.
        let (exchange, routing_key) = (String::new(), info.origin.queue.to_string());
        let origin = Origin { exchange, routing_key, ..info.origin.clone() };
        let message = TaskMessage { headers, properties: info.properties.clone(), body: info.body.clone() };
        match producer.forward(&origin, message).await {
            Ok(()) => self.ack_for_copy(),
            Err(error) => {
                tracing::error!("Requeueing {} without its delivery count: {error}", info.label());
                self.refuse(true);
            }
        }
    }
}
