//! Builds the methods of AMQP, which are its commands, with their arguments in the order of the specification.
//!
//! The methods of queues and exchanges, and `basic.consume` and `basic.publish`, begin with two unused bytes, `u16(0)`.
//! `long(&[])` is an empty table of arguments, and `flags(&[])` a byte in which no flag is set.

use std::time::{Duration, SystemTime};

use celeriac_broker::{Address, Binding, Error, Exchange, Offset, Queue, QueueKind, Subscription};
use celeriac_protocol::{Map, Value};

use super::fields::put_table;
use super::frame::{put_long, put_short};

/// The numbers of a class and of its method. The answer to a request has the next number.
pub(crate) type Id = (u16, u16);

pub(crate) const CONNECTION_START: Id = (10, 10);
pub(crate) const CONNECTION_TUNE: Id = (10, 30);
pub(crate) const CONNECTION_OPEN: Id = (10, 40);
pub(crate) const CONNECTION_CLOSE: Id = (10, 50);
pub(crate) const CONNECTION_CLOSE_OK: Id = ok(CONNECTION_CLOSE);
pub(crate) const CONNECTION_BLOCKED: Id = (10, 60);
pub(crate) const CONNECTION_UNBLOCKED: Id = (10, 61);
pub(crate) const CHANNEL_FLOW: Id = (20, 20);
pub(crate) const CHANNEL_CLOSE: Id = (20, 40);
pub(crate) const CHANNEL_CLOSE_OK: Id = ok(CHANNEL_CLOSE);
pub(crate) const QOS: Id = (60, 10);
pub(crate) const CANCEL: Id = (60, 30);
pub(crate) const CANCEL_OK: Id = ok(CANCEL);
pub(crate) const RETURN: Id = (60, 50);
pub(crate) const DELIVER: Id = (60, 60);
pub(crate) const GET_OK: Id = (60, 71);
pub(crate) const GET_EMPTY: Id = (60, 72);
pub(crate) const ACK: Id = (60, 80);
pub(crate) const NACK: Id = (60, 120);

pub(crate) const fn ok((class, method): Id) -> Id {
    (class, method + 1)
}

#[must_use]
pub(crate) struct Method {
    pub name: &'static str,
    pub id: Id,
    pub payload: Vec<u8>,
}

impl Method {
    pub(crate) fn new(name: &'static str, id: Id) -> Self {
        Method { name, id, payload: Vec::with_capacity(64) }.u16(id.0).u16(id.1)
    }

    pub(crate) fn answer_to(id: Id) -> Self {
        Method::new("an answer", ok(id))
    }

    pub(crate) fn bytes(mut self, bytes: &[u8]) -> Self {
        self.payload.extend(bytes);
        self
    }

    pub(crate) fn u16(self, number: u16) -> Self {
        self.bytes(&number.to_be_bytes())
    }

    pub(crate) fn long(mut self, bytes: &[u8]) -> Self {
        put_long(&mut self.payload, bytes);
        self
    }

    pub(crate) fn short(mut self, what: &str, text: &str) -> Result<Self, Error> {
        put_short(&mut self.payload, what, text).map(|()| self)
    }

    pub(crate) fn table(mut self, table: &Map) -> Result<Self, Error> {
        put_table(&mut self.payload, table.iter(), /* depth */ 0).map(|()| self)
    }

    /// Appends up to eight flags as one byte, with the first in the lowest bit.
    fn flags(self, flags: &[bool]) -> Self {
        self.bytes(&[flags.iter().rev().fold(0, |byte, flag| byte << 1 | u8::from(*flag))])
    }

    fn queue(self, name: &str) -> Result<Self, Error> {
        self.u16(0).short("the queue's name", name)
    }

    fn exchange(self, name: &str) -> Result<Self, Error> {
        self.short("the exchange's name", name)
    }

    fn binding(self, exchange: &str, key: &str, no_wait: bool) -> Result<Self, Error> {
        Ok(self.exchange(exchange)?.short("the binding's key", key)?.flags(&[no_wait]).long(&[]))
    }
}

pub(crate) fn open_channel() -> Method {
    Method::new("channel.open", (20, 10)).bytes(&[0]) // an unused, empty string
}

/// Closes a connection or a channel with the code for success, and without a text or a method that has failed.
pub(crate) fn close(id: Id) -> Method {
    Method::new("close", id).u16(200).bytes(&[0; 5])
}

pub(crate) fn declare_exchange(exchange: &Exchange, passive: bool, no_wait: bool) -> Result<Method, Error> {
    let method = Method::new("exchange.declare", (40, 10)).u16(0).exchange(&exchange.name)?;
    // The fourth flag is `internal`.
    let flags = [passive, exchange.durable, exchange.auto_delete, false, no_wait];
    method.short("the exchange's type", exchange.kind.as_str())?.flags(&flags).table(&exchange.arguments)
}

pub(crate) fn bind_exchange(from: &str, to: &str, key: &str, no_wait: bool) -> Result<Method, Error> {
    Method::new("exchange.bind", (40, 30)).u16(0).exchange(to)?.binding(from, key, no_wait)
}

pub(crate) fn declare_queue(queue: &Queue, no_wait: bool) -> Result<Method, Error> {
    // The first flag is `passive`.
    let flags = [false, queue.durable, queue.exclusive, queue.auto_delete, no_wait];
    Method::new("queue.declare", (50, 10)).queue(&queue.name)?.flags(&flags).table(&queue_arguments(queue))
}

/// A passive declaration, which only checks that the queue exists, and counts its messages and consumers.
pub(crate) fn find_queue(queue: &str) -> Result<Method, Error> {
    Ok(Method::new("queue.declare", (50, 10)).queue(queue)?.flags(&[/* passive */ true]).long(&[]))
}

pub(crate) fn bind(
    Binding { queue, exchange, routing_key }: &Binding,
    no_wait: bool,
) -> Result<Method, Error> {
    Method::new("queue.bind", (50, 20)).queue(queue)?.binding(exchange, routing_key, no_wait)
}

pub(crate) fn purge(queue: &str) -> Result<Method, Error> {
    Ok(Method::new("queue.purge", (50, 30)).queue(queue)?.flags(&[]))
}

pub(crate) fn delete_queue(queue: &str) -> Result<Method, Error> {
    Ok(Method::new("queue.delete", (50, 40)).queue(queue)?.flags(&[]))
}

/// On RabbitMQ, sets the prefetch count of each later consumer of the channel. The zeros mean no limit in bytes.
pub(crate) fn qos(count: u16) -> Method {
    Method::new("basic.qos", QOS).bytes(&[0; 4]).u16(count).flags(&[])
}

/// The limit of all consumers of the channel together.
pub(crate) fn global_qos(count: u16) -> Method {
    Method::new("basic.qos", QOS).bytes(&[0; 4]).u16(count).flags(&[/* global */ true])
}

pub(crate) fn get(queue: &str) -> Result<Method, Error> {
    Ok(Method::new("basic.get", (60, 70)).queue(queue)?.flags(&[]))
}

pub(crate) fn consume(subscription: &Subscription, tag: &str) -> Result<Method, Error> {
    const OFFSET: &str = "x-stream-offset";
    let method = Method::new("basic.consume", (60, 20)).queue(&subscription.queue)?.short("a tag", tag)?;
    // The first flag is `no-local`.
    let method = method.flags(&[false, subscription.no_ack, subscription.exclusive]);
    let offset = match subscription.offset {
        None => return Ok(method.long(&[])),
        Some(Offset::First) => "first",
        Some(Offset::Last) => "last",
        Some(Offset::Next) => "next",
        // LavinMQ does not support intervals, so this is a table with one timestamp (`T`), written by hand.
        Some(Offset::Ago(time)) => {
            let seconds = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(time).as_secs();
            return Ok(method
                .long(&[&[OFFSET.len() as u8], OFFSET.as_bytes(), b"T", &seconds.to_be_bytes()].concat()));
        }
    };
    method.table(&Map::from_iter([(OFFSET, Value::from(offset))]))
}

pub(crate) fn cancel(tag: &str, no_wait: bool) -> Result<Method, Error> {
    Ok(Method::new("basic.cancel", CANCEL).short("a tag", tag)?.flags(&[no_wait]))
}

pub(crate) fn publish(address: &Address) -> Result<Method, Error> {
    let method = Method::new("basic.publish", (60, 40)).u16(0).exchange(&address.exchange)?;
    Ok(method.short("the routing key", &address.routing_key)?.flags(&[address.mandatory]))
}

pub(crate) fn ack(tag: u64, multiple: bool) -> Method {
    Method::new("basic.ack", ACK).bytes(&tag.to_be_bytes()).flags(&[multiple])
}

/// Rejects a delivery. If it is requeued, a quorum queue counts that towards its delivery limit.
pub(crate) fn reject(tag: u64, requeue: bool) -> Method {
    Method::new("basic.reject", (60, 90)).bytes(&tag.to_be_bytes()).flags(&[requeue])
}

/// Requeues a delivery. With `multiple`, the tag 0 means all. Since RabbitMQ 4.3, this does not count towards a limit.
pub(crate) fn requeue(tag: u64, multiple: bool) -> Method {
    Method::new("basic.nack", NACK).bytes(&tag.to_be_bytes()).flags(&[multiple, /* requeue */ true])
}

pub(crate) fn select_confirms() -> Method {
    Method::new("confirm.select", (85, 10)).flags(&[])
}

/// The arguments of a queue, with those for which [`Queue`] has a field.
fn queue_arguments(queue: &Queue) -> Map {
    let mut map = queue.arguments.clone();
    let millis = |time: Duration| Value::from(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
    match queue.kind {
        QueueKind::Classic => {}
        QueueKind::Quorum => drop(map.insert("x-queue-type", "quorum")),
        QueueKind::Stream => drop(map.insert("x-queue-type", "stream")),
    }
    if let Some(priority) = queue.max_priority {
        map.insert("x-max-priority", i64::from(priority));
    }
    if let Some(expires) = queue.expires {
        map.insert("x-expires", millis(expires));
    }
    if let Some(ttl) = queue.message_ttl {
        map.insert("x-message-ttl", millis(ttl));
    }
    if let Some(exchange) = &queue.dead_letter_exchange {
        map.insert("x-dead-letter-exchange", exchange.as_str());
    }
    if let Some(key) = &queue.dead_letter_routing_key {
        map.insert("x-dead-letter-routing-key", key.as_str());
    }
    map
}
