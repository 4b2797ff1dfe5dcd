//! Reads deliveries as task messages.

use celeriac_broker::{Delivery, delayed};
use celeriac_protocol::codec::Accept;
use celeriac_protocol::{Message, TaskError, TaskMessage, Value};

use super::headers::forget_delay;
use super::info::Origin;

/// Reads a delivery as a task.
pub(crate) fn read(delivery: Delivery, accept: &Accept) -> (Origin, Result<TaskMessage, TaskError>) {
    let Delivery { redelivered, mut exchange, mut routing_key, queue, mut message, .. } = delivery;
    if delayed::has_delayed(&exchange) {
        // RabbitMQ's delayed delivery has put the delay into the routing key, so a retry with it would not reach the
        // queue.
        (exchange, routing_key) = (String::new(), queue.to_string());
        forget_delay(&mut message.headers);
    }
    (Origin { exchange, routing_key, queue, redelivered }, TaskMessage::decode(message, accept))
}

/// A quick test of whether [`read`] certainly accepts a message, so that the caller need not keep a copy for an error
/// report. It passes the usual call of protocol 2 without an ETA, an expiry or compression.
///
/// Headers that are not named here cannot make a message invalid: `TaskHeaders::from_map` replaces their unfit values.
pub(crate) fn is_plainly_valid(Message { headers, body, .. }: &Message) -> bool {
    let is_named = |name| matches!(headers.get(name), Some(Value::String(text)) if !text.is_empty());
    let is_plain = |(name, value): (&str, &Value)| match (name, value) {
        (_, Value::Null) => true,
        ("timelimit", Value::List(limits)) => limits.len() == 2,
        ("retries" | "replaced_task_nesting" | "group_index", _) => matches!(value, Value::Int(_)),
        ("eta" | "expires" | "compression" | "timelimit", _) => false,
        _ => true,
    };
    // A body that starts with `{` may be of protocol 1.
    is_named("task") && is_named("id") && !body.starts_with(b"{") && headers.iter().all(is_plain)
}

#[cfg(test)]
mod tests {
    use celeriac_protocol::{Map, TaskHeaders};

    use super::*;

    #[test]
    fn a_plainly_valid_message_is_decoded_whatever_one_header_has() {
        let usual = Message { headers: TaskHeaders::new("add", "a1").into_map(), ..Message::default() };
        assert!(is_plainly_valid(&usual));
        let mut values = vec![Value::Null, Value::Bool(true), Value::Float(f64::NAN), Value::Float(0.5)];
        values.extend([0, -1, i64::MAX].map(Value::Int));
        values.extend(["", "x", "7"].map(Value::from));
        values.extend([Value::Uuid("x".into()), Value::BigInt("99999999999999999999".into())]);
        values.push(Map::from_iter([("x", Value::Null)]).into());
        for item in values.clone() {
            values.extend([1, 2].map(|length| Value::List(vec![item.clone(); length])));
        }
        for name in usual.headers.iter().map(|(name, _)| name).chain(["compression", "custom"]) {
            for value in &values {
                let mut message = usual.clone();
                message.headers.insert(name.to_owned(), value.clone());
                if is_plainly_valid(&message) {
                    assert!(TaskMessage::decode(message, &Accept::default()).is_ok(), "{name}: {value:?}");
                }
            }
        }
    }
}
