//! Reads the options of `add_consumer` (`kombu/entity.py`, `Queue.from_dict`).

use std::time::Duration;

use celeriac_broker::{Exchange, ExchangeKind, Queue, QueueKind};
use celeriac_protocol::{Map, Value};

use crate::broker::topology::TaskQueue;
use crate::control::arguments::{Arguments, cut, maybe_list, wrong};
use crate::control::error::{CommandError, invalid};

/// The longest name in AMQP, in bytes.
const NAME: usize = 255;

/// The flags that a queue and its exchange have unless they have their own.
#[derive(Clone, Copy)]
struct Flags {
    durable: bool,
    auto_delete: bool,
}

/// The queue that the options describe. `defaults` has its name, and what the settings say about missing queues.
pub(super) fn task_queue(defaults: Queue, mut options: Arguments) -> Result<TaskQueue, CommandError> {
    let options = &mut options;
    let flags = Flags {
        durable: boolean(options, "durable")?.unwrap_or(true),
        auto_delete: boolean(options, "auto_delete")?.unwrap_or(false),
    };
    let bindings = maybe_list(options.take("bindings")).into_iter().map(|one| binding(one, flags));
    let bindings = bindings.collect::<Result<Vec<_>, _>>()?;
    let default_exchange = if bindings.is_empty() { defaults.name.as_str() } else { "" };
    Ok(TaskQueue {
        exchange: exchange(options, default_exchange, flags)?,
        routing_key: name(options, "routing_key")?.unwrap_or_else(|| defaults.name.clone()),
        bindings,
        no_declare: options.flag("no_declare"),
        queue: queue(options, defaults, flags)?,
    })
}

/// A further binding, which has the same options as the queue's own exchange and routing key.
fn binding(options: Value, flags: Flags) -> Result<(Exchange, String), CommandError> {
    let Value::Map(options) = options else { return Err(wrong("a binding", "dict", &options)) };
    let options = &mut Arguments(options);
    let exchange = exchange(options, "", flags)?;
    if exchange.name.is_empty() {
        return Err(invalid("a binding has no exchange"));
    }
    Ok((exchange, name(options, "routing_key")?.unwrap_or_default()))
}

fn exchange(options: &mut Arguments, default_name: &str, flags: Flags) -> Result<Exchange, CommandError> {
    let name = name(options, "exchange")?.unwrap_or_else(|| default_name.to_owned());
    let kind = match options.optional_text("exchange_type")?.as_deref() {
        None | Some("" | "direct") => ExchangeKind::Direct,
        Some("topic") => ExchangeKind::Topic,
        Some("fanout") => ExchangeKind::Fanout,
        Some(other) => return Err(unsupported("exchange type", other)),
    };
    Ok(Exchange {
        durable: boolean(options, "exchange_durable")?.unwrap_or(flags.durable),
        auto_delete: boolean(options, "exchange_auto_delete")?.unwrap_or(flags.auto_delete),
        arguments: map(options, "exchange_arguments")?,
        ..Exchange::new(name, kind)
    })
}

fn queue(options: &mut Arguments, defaults: Queue, flags: Flags) -> Result<Queue, CommandError> {
    let mut arguments = Arguments(map(options, "queue_arguments")?);
    let kind = arguments.optional_text("x-queue-type")?;
    let max_priority = priority(options, "max_priority")?.or(priority(&mut arguments, "x-max-priority")?);
    let mut queue = Queue {
        durable: boolean(options, "queue_durable")?.unwrap_or(flags.durable),
        auto_delete: boolean(options, "queue_auto_delete")?.unwrap_or(flags.auto_delete),
        exclusive: boolean(options, "exclusive")?.unwrap_or(false),
        max_priority: max_priority.or(defaults.max_priority),
        expires: seconds(options, "expires")?,
        message_ttl: seconds(options, "message_ttl")?,
        dead_letter_exchange: arguments.optional_text("x-dead-letter-exchange")?,
        dead_letter_routing_key: arguments.optional_text("x-dead-letter-routing-key")?,
        arguments: arguments.rest(),
        ..defaults
    };
    queue.kind = match kind.as_deref() {
        None => queue.kind,
        Some("classic") => {
            queue.arguments.insert("x-queue-type", "classic"); // the broker may have another default
            QueueKind::Classic
        }
        Some("quorum") => QueueKind::Quorum,
        Some("stream") => QueueKind::Stream,
        Some(other) => return Err(unsupported("queue type", other)),
    };
    for (option, argument) in [("max_length", "x-max-length"), ("max_length_bytes", "x-max-length-bytes")] {
        if let Some(limit) = options.optional_count(option)? {
            queue.arguments.insert(argument, limit as u64);
        }
    }
    Ok(queue)
}

/// A valid name in AMQP. An empty one counts as missing.
pub(super) fn name(arguments: &mut Arguments, of: &str) -> Result<Option<String>, CommandError> {
    let name = arguments.optional_text(of)?.filter(|name| !name.is_empty());
    match name {
        Some(name) if name.len() > NAME => Err(invalid(format!("{of} is longer than {NAME} bytes"))),
        name => Ok(name),
    }
}

fn boolean(arguments: &mut Arguments, name: &str) -> Result<Option<bool>, CommandError> {
    match arguments.take(name) {
        Value::Null => Ok(None),
        Value::Bool(flag) => Ok(Some(flag)),
        other => Err(wrong(name, "bool", &other)),
    }
}

fn map(arguments: &mut Arguments, name: &str) -> Result<Map, CommandError> {
    match arguments.take(name) {
        Value::Null => Ok(Map::new()),
        Value::Map(map) => Ok(map),
        other => Err(wrong(name, "dict", &other)),
    }
}

fn priority(arguments: &mut Arguments, name: &str) -> Result<Option<u8>, CommandError> {
    let priority = arguments.optional_count(name)?.map(u8::try_from).transpose();
    priority.map_err(|_| invalid(format!("{name} is greater than {}", u8::MAX)))
}

fn seconds(arguments: &mut Arguments, name: &str) -> Result<Option<Duration>, CommandError> {
    let value = arguments.take(name);
    if value.is_null() {
        return Ok(None);
    }
    let seconds = value.as_f64().ok_or_else(|| wrong(name, "float", &value))?;
    let time = Duration::try_from_secs_f64(seconds);
    time.map(Some).map_err(|_| invalid(format!("{name} is out of range: {seconds}")))
}

fn unsupported(what: &str, found: &str) -> CommandError {
    invalid(format!("{what} '{}' is not supported", cut(found)))
}
