//! Reads queues as kombu describes them (`kombu/entity.py`, `Queue.as_dict`).

use celeriac_broker::{Exchange, ExchangeKind, Queue, QueueKind};
use celeriac_protocol::{Map, Value};
use celeriac_worker::TaskQueue;

use super::error::ReportError;
use super::fields::{Fields, shown};

/// Reads the queues to consume, and all that the app knows. `has_types` says that the broker has types of queues. Its
/// default may then be another one, so an explicit `classic` stays among the arguments.
pub(crate) fn read(
    queues: &Fields<'_>,
    has_types: bool,
) -> Result<(Vec<TaskQueue>, Vec<TaskQueue>), ReportError> {
    let list = |name: &str| queues.list(name).iter().map(|queue| Fields::of("queue", queue));
    let consume = list("consume").map(|queue| task_queue(&queue?, has_types)).collect::<Result<_, _>>()?;
    let known = list("known").filter_map(Result::ok).filter_map(|queue| {
        // A queue that cannot be read is no error here: the app only sends to it, and declares it itself.
        let undeclared = |name| TaskQueue { no_declare: true, ..Queue::new(name).into() };
        task_queue(&queue, has_types).ok().or_else(|| queue.text("name").map(undeclared))
    });
    Ok((consume, known.collect()))
}

pub(crate) fn task_queue(fields: &Fields<'_>, has_types: bool) -> Result<TaskQueue, ReportError> {
    let name = fields.text("name").ok_or_else(|| fields.wrong("name", "it is missing"))?;
    let fields = &fields.named(&format!("queue {name}"));
    let bindings = fields.list("bindings").iter().map(|binding| {
        let binding = Fields::of(&format!("queue {name}"), binding)?;
        Ok((exchange(&binding, "exchange")?, binding.text("routing_key").unwrap_or_default()))
    });
    Ok(TaskQueue {
        exchange: match fields.value("exchange") {
            Value::Null => Exchange::new("", ExchangeKind::Direct),
            _ => exchange(fields, "exchange")?,
        },
        routing_key: fields.text("routing_key").unwrap_or_default(),
        bindings: bindings.collect::<Result<_, _>>()?,
        no_declare: fields.truth("no_declare"),
        queue: queue(fields, name, has_types)?,
    })
}

/// Reads the queue itself, without its bindings. Arguments for which `Queue` has a field move to that field.
fn queue(fields: &Fields<'_>, name: String, has_types: bool) -> Result<Queue, ReportError> {
    let mut arguments = map(fields, "queue_arguments");
    for (limit, argument) in [("max_length", "x-max-length"), ("max_length_bytes", "x-max-length-bytes")] {
        if let Some(limit) = fields.number::<i64>(limit)? {
            arguments.insert(argument, limit);
        }
    }
    let given = fields.part("queue_arguments").ok().map(|part| part.named(&format!("queue {name}")));
    let priority_argument = given.map(|arguments| arguments.number("x-max-priority")).transpose()?.flatten();
    arguments.remove("x-max-priority");
    let kind = match arguments.remove("x-queue-type") {
        None | Some(Value::Null) => QueueKind::Classic,
        Some(Value::String(kind)) if kind == "classic" => {
            if has_types {
                arguments.insert("x-queue-type", kind);
            }
            QueueKind::Classic
        }
        Some(Value::String(kind)) if kind == "quorum" => QueueKind::Quorum,
        Some(Value::String(kind)) if kind == "stream" => QueueKind::Stream,
        Some(other) => {
            let reason = format!("expected classic, quorum or stream, not {}", shown(&other));
            return Err(fields.wrong("x-queue-type", reason));
        }
    };
    let mut text = |name| match arguments.remove(name) {
        Some(Value::String(text)) => Some(text),
        _ => None,
    };
    let max_priority = fields.number("max_priority")?;
    Ok(Queue {
        kind,
        durable: fields.truth("durable"),
        exclusive: fields.truth("exclusive"),
        auto_delete: fields.truth("auto_delete"),
        max_priority: max_priority.or(priority_argument),
        expires: fields.seconds("expires")?,
        message_ttl: fields.seconds("message_ttl")?,
        dead_letter_exchange: text("x-dead-letter-exchange"),
        dead_letter_routing_key: text("x-dead-letter-routing-key"),
        arguments,
        name,
    })
}

pub(crate) fn exchange(fields: &Fields<'_>, name: &str) -> Result<Exchange, ReportError> {
    let of = fields.part(name)?;
    let kind = match of.value("type").as_str() {
        None | Some("direct") => ExchangeKind::Direct,
        Some("topic") => ExchangeKind::Topic,
        Some("fanout") => ExchangeKind::Fanout,
        Some(other) => {
            return Err(fields.wrong(name, format!("expected the type direct, topic or fanout, not {other}")));
        }
    };
    Ok(Exchange {
        durable: of.truth("durable"),
        auto_delete: of.truth("auto_delete"),
        arguments: map(&of, "arguments"),
        ..Exchange::new(of.text("name").unwrap_or_default(), kind)
    })
}

fn map(fields: &Fields<'_>, name: &str) -> Map {
    fields.value(name).as_map().cloned().unwrap_or_default()
}
