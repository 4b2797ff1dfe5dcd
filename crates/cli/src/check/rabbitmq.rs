//! Finds out the rights of a user on RabbitMQ. It checks a right before the rest of a request, so a request that
//! can never succeed shows the right and changes nothing. Each one closes a channel.
//!
//! | right to a name | request | why it fails |
//! |---|---|---|
//! | configure | declare a queue of that name | its `x-expires` is negative |
//! | write | bind a queue of that name to a random exchange | there is no such exchange |
//! | read | bind a writable name to an exchange of that name | there is no such queue |
//!
//! RabbitMQ's patterns apply to the names of queues and exchanges alike.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use celeriac_broker::{Binding, Connection, Error, Exchange, Queue, Topology};
use celeriac_protocol::{Map, Value};
use uuid::Uuid;

use super::requests::within;
use super::uses::Use;

/// The name of the default exchange in permissions.
const DEFAULT: &str = "amq.default";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Right {
    Configure,
    Write,
    Read,
}

/// Tries rights on one connection, and remembers the answers.
pub struct Probe<'a> {
    connection: &'a dyn Connection,
    timeout: Duration,
    /// A name that the user may write to, and that no queue has.
    no_queue: Option<String>,
    known: BTreeMap<(Right, String), bool>,
}

impl<'a> Probe<'a> {
    /// Looks for a name that can serve as `no_queue`. A probe fails only if its connection does.
    pub async fn new(connection: &'a dyn Connection, timeout: Duration, uses: &[Use]) -> Result<Self, Error> {
        let mut probe = Probe { connection, timeout, no_queue: None, known: BTreeMap::new() };
        let queues: BTreeSet<_> =
            uses.iter().flat_map(|usage| &usage.declares.queues).map(|queue| &queue.name).collect();
        let exchanges =
            uses.iter().flat_map(|usage| &usage.declares.exchanges).map(|exchange| &exchange.name);
        let mut names = vec![DEFAULT.to_owned(), format!("celeriac.{}", Uuid::new_v4())];
        names.extend(exchanges.filter(|name| !queues.contains(name) && !name.is_empty()).cloned());
        for name in names {
            if probe.has(Right::Write, &name).await? == Some(true)
                && matches!(probe.answer(connection.queue_len(&name)).await?, Some(Error::NotFound(_)))
            {
                probe.no_queue = Some(name);
                break;
            }
        }
        Ok(probe)
    }

    /// The rights that a use (one activity of the worker) lacks, and whether all rights could be tried.
    pub async fn missing(&mut self, usage: &Use) -> Result<(Vec<String>, bool), Error> {
        let (mut missing, mut is_complete) = (BTreeMap::<_, Vec<_>>::new(), true);
        for (right, name) in rights(usage) {
            let word = match right {
                Right::Configure => "configure",
                Right::Write => "write",
                Right::Read => "read",
            };
            match self.has(right, name).await? {
                Some(true) => {}
                Some(false) => missing.entry(name).or_default().push(word),
                None => is_complete = false,
            }
        }
        let missing = missing.iter().map(|(name, rights)| format!("{name} ({})", rights.join(", ")));
        Ok((missing.collect(), is_complete))
    }

    /// Why the broker would refuse the queues and exchanges of a use that exist already. Declaring them again changes
    /// nothing. Those that may vanish at any moment are left out, since they would be created.
    pub async fn conflict(&self, usage: &Use) -> Result<Option<String>, Error> {
        let mut existing = Topology::default();
        let stays = |queue: &&Queue| queue.durable && !queue.auto_delete && !queue.exclusive;
        // A use that sends may list its queues without their real arguments, which would cause a false conflict.
        for queue in usage.declares.queues.iter().filter(stays).filter(|_| usage.sends.is_empty()) {
            if self.answer(self.connection.queue_len(&queue.name)).await?.is_none() {
                existing.queues.push(queue.clone());
            }
        }
        for exchange in usage.declares.exchanges.iter().filter(|exchange| !exchange.auto_delete) {
            if self.exists(exchange).await? {
                existing.exchanges.push(exchange.clone());
            }
        }
        Ok(match self.answer(self.connection.declare(&existing)).await? {
            Some(Error::Precondition(reason)) => Some(reason),
            _ => None,
        })
    }

    /// Binds a missing queue to the exchange. RabbitMQ names the queue in its error only if the exchange exists.
    async fn exists(&self, exchange: &Exchange) -> Result<bool, Error> {
        let Some(queue) = self.no_queue.as_ref().filter(|_| !exchange.name.is_empty()) else {
            return Ok(false);
        };
        let refusal = self.bind(queue, &exchange.name).await?;
        Ok(matches!(refusal, Some(Error::NotFound(reason)) if reason.starts_with("NOT_FOUND - no queue '")))
    }

    /// Whether the user has a right to a name, by the requests in the table above. `None` if that cannot be found out.
    async fn has(&mut self, right: Right, name: &str) -> Result<Option<bool>, Error> {
        if let Some(known) = self.known.get(&(right, name.to_owned())) {
            return Ok(Some(*known));
        }
        let (refusal, denial_text) = match (right, &self.no_queue) {
            (Right::Configure, _) => {
                // A broker that accepted it would delete it with the connection.
                let arguments = Map::from_iter([("x-expires", Value::Int(-1))]);
                let queues = vec![Queue { exclusive: true, durable: false, arguments, ..Queue::new(name) }];
                let topology = Topology { queues, ..Topology::default() };
                (self.answer(self.connection.declare(&topology)).await?, "access to queue '")
            }
            (Right::Write, _) => (self.bind(name, &Uuid::new_v4().to_string()).await?, "access to queue '"),
            (Right::Read, Some(queue)) => (self.bind(queue, name).await?, "access to exchange '"),
            (Right::Read, None) => return Ok(None),
        };
        let has = match refusal {
            // A binding needs rights to two names, and the refusal may be about the other one.
            Some(Error::AccessRefused { reason, .. }) => !reason.contains(denial_text),
            // RabbitMQ comes to these only after it has checked the right.
            None | Some(Error::Precondition(_) | Error::NotFound(_)) => true,
            Some(_) => return Ok(None),
        };
        self.known.insert((right, name.to_owned()), has);
        Ok(Some(has))
    }

    async fn bind(&self, queue: &str, exchange: &str) -> Result<Option<Error>, Error> {
        let topology = Topology { bindings: vec![Binding::new(queue, exchange, "")], ..Topology::default() };
        self.answer(self.connection.declare(&topology)).await
    }

    /// The broker's refusal of a request, if there is one.
    async fn answer<T>(
        &self,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<Option<Error>, Error> {
        match within(self.timeout, request).await {
            Err(error) if error.is_recoverable() => Err(error),
            answer => Ok(answer.err()),
        }
    }
}

fn rights(usage: &Use) -> BTreeSet<(Right, &str)> {
    let Topology { exchanges, queues, bindings } = &usage.declares;
    let mut rights = BTreeSet::new();
    let named = exchanges.iter().map(|exchange| &exchange.name).filter(|name| !name.is_empty());
    rights
        .extend(named.chain(queues.iter().map(|queue| &queue.name)).map(|name| (Right::Configure, &**name)));
    for queue in queues {
        if let Some(exchange) = &queue.dead_letter_exchange {
            rights.extend([(Right::Read, &*queue.name), (Right::Write, in_permissions(exchange))]);
        }
    }
    for binding in bindings.iter().filter(|binding| !binding.exchange.is_empty()) {
        rights.extend([(Right::Write, &*binding.queue), (Right::Read, &*binding.exchange)]);
    }
    rights.extend(usage.consumes.iter().map(|queue| (Right::Read, &**queue)));
    rights.extend(usage.sends.iter().map(|to| (Right::Write, in_permissions(&to.exchange))));
    rights
}

fn in_permissions(exchange: &str) -> &str {
    if exchange.is_empty() { DEFAULT } else { exchange }
}
