//! Declares queues, exchanges and bindings.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use celeriac_broker::lock::lock;
use celeriac_broker::{Error, Exchange, ExchangeKind, Queue, QueueKind, Topology};
use celeriac_protocol::codec::{self, Serializer};
use celeriac_protocol::{Map, Value as Data};

use crate::connection_state::ConnectionState;
use crate::fanout::FanoutSubscriptions;
use crate::keys::Keys;
use crate::owner;

/// The prefix of the recovery logs' names. Their lists get no TTL: Redis may evict such a list, and the judge would
/// then miss that a recorded task has ended. An hourly job deletes unused logs instead (`expire_queues.lua`).
const RECOVERY_LOG: &str = "celeriac.recovery.";

/// What this connection has declared, with the arguments as JSON.
#[derive(Default)]
pub(super) struct Declarations {
    exchanges: HashMap<String, (ExchangeKind, String)>,
    queues: HashMap<String, String>,
}

impl Declarations {
    /// `None` when this connection has not declared the exchange.
    pub(super) fn exchange_kind(&self, exchange: &str) -> Option<ExchangeKind> {
        self.exchanges.get(exchange).map(|(kind, _)| *kind)
    }

    pub(super) fn remove_queue(&mut self, queue: &str) {
        self.queues.remove(queue);
    }

    fn add(&mut self, topology: &Topology) {
        for exchange in &topology.exchanges {
            self.exchanges.insert(exchange.name.clone(), (exchange.kind, exchange_arguments(exchange)));
        }
        for queue in &topology.queues {
            self.queues.insert(queue.name.clone(), queue_arguments(queue));
        }
    }
}

/// Declares a topology. Either all of it is declared or, when Redis refuses a part, nothing.
pub(super) async fn declare(
    connection: &Arc<ConnectionState>,
    fanout: &Arc<FanoutSubscriptions>,
    declarations: &Mutex<Declarations>,
    topology: &Topology,
) -> Result<(), Error> {
    let entries = entries(&connection.client.keys, &lock(declarations), topology)?;
    let (client, mut keys) = (&connection.client, Vec::new());
    let has_temporary_queue = entries.iter().any(|[kind, _, _, flags, _]| kind == "q" && !flags.is_empty());
    if has_temporary_queue {
        // Exclusive and auto-delete queues are deleted when this connection ends or dies. For that, it must be an
        // *owner*: a registered connection that sends heartbeats.
        owner::register(connection).await?;
        keys.push(client.keys.owned(&connection.owner));
    }
    let call = client.call_with(&client.scripts.declare, &mut keys, |call| {
        call.arg(&connection.owner).arg(entries.as_flattened())
    });
    let answer: Vec<String> = redis::from_redis_value(call.await?)
        .map_err(|error| Error::NotAccepted(format!("unexpected reply from Redis: {error}")))?;
    // "ok" is followed by the kind of each binding's exchange, and a failure by the name that it concerns.
    let (status, rest) = answer.split_first().map_or(("", &[][..]), |(status, rest)| (status.as_str(), rest));
    let subject = || rest.first().cloned().unwrap_or_default();
    match status {
        "ok" => {}
        "precondition" => return Err(Error::Precondition(subject())),
        // Other workers have taken this connection for dead, and have unregistered it.
        "reaped" => return Err(connection.reaped()),
        "missing" => return Err(Error::NotFound(subject())),
        _ => {
            let reason = format!("queue {} is in exclusive use by another connection", subject());
            return Err(Error::AccessRefused { broker: client.display_url.clone(), reason });
        }
    }
    lock(declarations).add(topology);
    for queue in &topology.queues {
        if let Some(ttl) = queue.message_ttl {
            fanout.set_ttl(&queue.name, ttl);
        }
    }
    for (binding, kind) in topology.bindings.iter().zip(rest) {
        if kind == ExchangeKind::Fanout.as_str() {
            let channels = &client.keys.channels;
            let channel = channels.subscription(&binding.exchange, &binding.routing_key);
            let old = channels.old_subscription(&channel); // the name in kombu before 5.4, if that is in use
            fanout.bind(&binding.queue, channel).await?;
            if let Some(old) = old {
                fanout.bind(&binding.queue, old).await?;
            }
        }
    }
    Ok(())
}

/// The arguments of `declare.lua`, five for each item. Fails if an item contradicts an earlier declaration.
///
/// - An exchange is `x`, name, kind, arguments, and an empty text.
/// - A queue is `q`, name, expiry in ms, flags (`e` for exclusive, `a` for auto-delete), arguments.
/// - A binding is `b`, queue, exchange, routing key, and the key's regular expression.
fn entries(keys: &Keys, declared: &Declarations, topology: &Topology) -> Result<Vec<[String; 5]>, Error> {
    let mut entries = Vec::new();
    let named = topology.exchanges.iter().filter(|exchange| !exchange.name.is_empty());
    for exchange in named {
        let arguments = exchange_arguments(exchange);
        let known = declared.exchanges.get(&exchange.name);
        if known.is_some_and(|(kind, known)| *kind != exchange.kind || *known != arguments) {
            return Err(Error::Precondition(format!("exchange {}", exchange.name)));
        }
        let kind = exchange.kind.as_str().to_owned();
        entries.push(["x".to_owned(), exchange.name.clone(), kind, arguments, String::new()]);
    }
    for queue in &topology.queues {
        match queue.kind {
            QueueKind::Classic => {}
            QueueKind::Quorum => {
                tracing::warn!(queue = queue.name, "Redis has no quorum queues; using a classic queue");
            }
            QueueKind::Stream => {
                return Err(Error::Unsupported { transport: "redis", what: "keep a stream" });
            }
        }
        let arguments = queue_arguments(queue);
        if declared.queues.get(&queue.name).is_some_and(|known| *known != arguments) {
            return Err(Error::Precondition(format!("queue {}", queue.name)));
        }
        // With `has_queue_expiry` off, only temporary queues expire. `arguments` keeps `expires` in any case, or this
        // declaration would conflict with that of a worker that has the option on.
        let is_own = queue.name.starts_with("celeriac.");
        let is_temporary = is_own || queue.exclusive || (queue.auto_delete && !queue.durable);
        let may_expire =
            (keys.options.has_queue_expiry || is_temporary) && !queue.name.starts_with(RECOVERY_LOG);
        let expires = queue.expires.filter(|_| may_expire);
        let expires = expires.map(|expires| expires.as_millis().max(1).to_string());
        let flags = [(queue.exclusive, 'e'), (queue.auto_delete, 'a')];
        let flags = flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).collect();
        entries.push(["q".to_owned(), queue.name.clone(), expires.unwrap_or_default(), flags, arguments]);
    }
    for binding in &topology.bindings {
        let kind = topology.exchanges.iter().find(|exchange| exchange.name == binding.exchange);
        let kind = kind.map(|exchange| exchange.kind).or_else(|| declared.exchange_kind(&binding.exchange));
        let pattern = keys.binding_pattern(kind.unwrap_or_default(), &binding.routing_key);
        let (exchange, key) = (binding.exchange.clone(), binding.routing_key.clone());
        entries.push(["b".to_owned(), binding.queue.clone(), exchange, key, pattern]);
    }
    Ok(entries)
}

/// What two declarations of an exchange must agree on. `durable` is left out: Redis keeps everything or nothing.
fn exchange_arguments(exchange: &Exchange) -> String {
    json(exchange.arguments.clone())
}

/// What two declarations of a queue must agree on.
fn queue_arguments(queue: &Queue) -> String {
    let millis = |time: Option<std::time::Duration>| {
        time.map(|time| Data::from(u64::try_from(time.as_millis()).unwrap_or(u64::MAX)))
    };
    let text = |text: &Option<String>| text.clone().map(Data::from);
    let arguments = [
        ("exclusive", queue.exclusive.then_some(true.into())),
        ("auto_delete", queue.auto_delete.then_some(true.into())),
        ("max_priority", queue.max_priority.map(|priority| Data::Int(priority.into()))),
        ("expires", millis(queue.expires)),
        ("message_ttl", millis(queue.message_ttl)),
        ("dead_letter_exchange", text(&queue.dead_letter_exchange)),
        ("dead_letter_routing_key", text(&queue.dead_letter_routing_key)),
    ];
    json(arguments.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
}

/// Arguments that cannot be written as JSON are ignored: this transport uses none of them.
fn json(map: Map) -> String {
    let body = codec::encode(&Data::Map(map), Serializer::Json, None);
    body.ok().and_then(|body| String::from_utf8(body.data.to_vec()).ok()).unwrap_or_default()
}
