//! Runs the scripts that take, renew and end the leases of one session.
//!
//! A lease is `[message, "", queue]` in kombu's hash `unacked`, and its *suffix* is the part after the message. Its
//! *owner* is the connection. Other workers *reap* an owner that seems dead: they requeue its messages.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use celeriac_broker::{Envelope, Error};
use redis::Value;
use tokio::time::Instant;

use super::claim::Claim;
use super::held::{ConsumedQueue, HeldDeliveries};
use crate::connection_state::ConnectionState;
use crate::error::is_temporary;
use crate::leases::format::suffix;
use crate::leases::{self, MAX_ENDED};
use crate::reply::{array, number, text};
use crate::signals::Change;
use crate::{owner, taken};

/// Takes, renews and ends leases. A delivery's tag is the last part of its lease's tag.
pub(super) struct SessionLeases {
    connection: Arc<ConnectionState>,
    session: u64,
    /// `owner.session.`, which precedes the tags of deliveries.
    prefix: String,
}

/// What one script is to take.
#[derive(Default)]
pub(super) struct Request {
    /// Each with the most messages, in the order in which they are served.
    pub queues: Vec<(ConsumedQueue, usize)>,
    /// It takes nothing from a queue's lists after this one.
    pub last_step: Option<usize>,
}

/// What one script has taken.
#[derive(Default)]
pub(super) struct Batch {
    /// The queues that have more messages, each by its position in the request, with the first list that has some.
    pub more: Vec<(usize, usize)>,
    /// The lists to which claims have returned messages.
    pub released: Vec<String>,
    /// Messages by the position of their queue in the request.
    pub groups: Vec<(usize, Vec<Taken>)>,
    /// Queues that do not exist any more.
    pub deleted: Vec<String>,
    /// Queues of which a key is not a list.
    pub invalid: HashSet<String>,
}

pub(super) enum Taken {
    Message(Bytes),
    /// A message of so many bytes, which is leased and still has to be fetched.
    TooLarge(i64),
}

impl SessionLeases {
    pub(super) fn new(connection: Arc<ConnectionState>, session: u64) -> Self {
        let prefix = format!("{}.{session}.", connection.owner);
        SessionLeases { connection, session, prefix }
    }

    /// The name of a lease in Redis.
    pub(super) fn name(&self, tag: u64) -> String {
        format!("{}{tag}", self.prefix)
    }

    /// Ends the `finished` leases, and takes the messages of the `request`. `claims` hold the messages
    /// that blocking pops have taken by way of a temporary `handover` list; these first return to their lists' fronts.
    pub(super) async fn settle_and_fetch(
        &self,
        mut finished: &[u64],
        claims: &[&Claim],
        held: &HeldDeliveries,
        request: &Request,
    ) -> Result<Batch, Error> {
        while let Some((first, rest @ [_, ..])) = finished.split_at_checked(MAX_ENDED) {
            self.run_script(first, &[], held, &Request::default()).await?;
            finished = rest;
        }
        self.run_script(finished, claims, held, request).await
    }

    async fn run_script(
        &self,
        finished: &[u64],
        claims: &[&Claim],
        held: &HeldDeliveries,
        Request { queues, last_step }: &Request,
    ) -> Result<Batch, Error> {
        let client = &self.connection.client;
        let claimed = claims.iter().flat_map(|claim| [&claim.list, &claim.handover]);
        let lists = claimed.chain(queues.iter().flat_map(|(queue, _)| &*queue.lists));
        let keys: Vec<_> = lists.map(String::as_str).collect();
        let call = client.call_or_lose(&client.scripts.settle_and_fetch, &keys, |call| {
            call.arg(&self.connection.owner).arg(&self.prefix).arg(held.next_tag()).arg(held.total_room());
            call.arg(finished.len()).arg(claims.len());
            call.arg(last_step.map_or(client.keys.options.priority_steps.len(), |step| step + 1));
            for tag in finished {
                call.arg(self.name(*tag));
            }
            for claim in claims {
                call.arg(&claim.tag).arg(&claim.suffix);
            }
            for (queue, room) in queues {
                call.arg(&*queue.name).arg(&*queue.suffix).arg(room).arg(u8::from(queue.no_ack));
            }
            call
        });
        // `taken` first records each lease that the script may create, in case its answer is lost. `stir` makes an idle
        // worker resume its heartbeats, which it must do once it may hold leases.
        let ConnectionState { pulse, taken, .. } = &*self.connection;
        let possible =
            held.next_tag()..held.next_tag() + queues.iter().map(|(_, room)| *room as u64).sum::<u64>();
        taken.add(self.session, possible.clone());
        pulse.stir();
        let asked = Instant::now();
        let answer = call.await?;
        pulse.stir();
        if answer == Value::Nil {
            return Err(self.connection.reaped());
        }
        // Only a fetch checks that the owner is registered, so only a fetch extends the time in which nobody reaps it.
        if !queues.is_empty() {
            owner::confirm_fetch(&self.connection, asked).await?;
        }
        let batch =
            Batch::read(answer).ok_or_else(|| Error::Lost("unexpected reply from Redis".to_owned()))?;
        taken.remove(self.session, finished.iter().map(taken::one).chain(batch.unleased(queues, possible)));
        // A list of the request is read already, and tracked again.
        let is_unread = |list: &&String| !queues.iter().any(|(queue, _)| queue.lists.contains(list));
        let unread: Vec<_> = batch.released.iter().filter(is_unread).cloned().collect();
        if !unread.is_empty() {
            self.connection.sessions.lists_changed(Change::Own(&unread));
        }
        Ok(batch)
    }

    /// Puts messages back into their queues, so that the first one is served first.
    pub(super) async fn requeue(&self, tags: &[u64]) -> Result<(), Error> {
        let names = tags.iter().map(|tag| self.name(*tag)).collect();
        leases::requeue(&self.connection, names, /* limit */ None).await?;
        self.connection.taken.remove(self.session, tags.iter().map(taken::one));
        Ok(())
    }

    pub(super) async fn renew(&self, tags: &[u64]) -> Result<(), Error> {
        let client = &self.connection.client;
        client.call(&client.scripts.renew_leases, |call| call.arg(&self.prefix).arg(tags)).await.map(drop)
    }

    /// Replaces the content of a lease by this envelope, which Python can read when it finds the lease abandoned.
    pub(super) async fn replace(&self, tag: u64, envelope: &Envelope) -> Result<(), Error> {
        let name = self.name(tag);
        let envelope = Envelope { delivery_tag: name.clone(), ..envelope.clone() };
        let suffix = suffix(&envelope.routing_key);
        let Ok(payload) = envelope.encode() else { return Ok(()) };
        let lease = [b"[", payload.as_slice(), &suffix].concat();
        let client = &self.connection.client;
        let call = client.call(&client.scripts.replace_lease, |call| call.arg(&name).arg(&lease));
        match call.await {
            // After a temporary error the lease keeps its old content, which celeriac can still read.
            Err(error) if !is_temporary(&error) => Err(error),
            _ => Ok(()),
        }
    }
}

impl Batch {
    /// Which of the `numbers` that were reserved for a fetch have no lease: the unused ones, and those of `no_ack` messages.
    fn unleased(&self, queues: &[(ConsumedQueue, usize)], mut numbers: Range<u64>) -> Vec<Range<u64>> {
        let mut unleased = Vec::new();
        for (queue, messages) in &self.groups {
            let no_ack = queues.get(*queue).is_some_and(|(queue, _)| queue.no_ack);
            for (message, number) in messages.iter().zip(&mut numbers) {
                if no_ack && matches!(message, Taken::Message(_)) {
                    unleased.push(taken::one(&number));
                }
            }
        }
        unleased.push(numbers);
        unleased
    }

    /// Reads the answer of `settle_and_fetch.lua`: `more`, and then a flat list. A positive number begins the
    /// messages of that queue (from 1), a negative one is a large message's size, and a pair names a list or a queue.
    fn read(answer: Value) -> Option<Self> {
        let mut items = array(answer).into_iter();
        let position = |value: &Value| usize::try_from(number(value)? - 1).ok();
        let more = array(items.next()?);
        let more = more.as_chunks().0.iter().map(|[queue, step]| position(queue).zip(position(step)));
        let mut batch = Batch { more: more.collect::<Option<_>>()?, ..Batch::default() };
        for item in items {
            match item {
                Value::Int(queue @ 1..) => batch.groups.push((usize::try_from(queue - 1).ok()?, Vec::new())),
                Value::Int(size) => batch.groups.last_mut()?.1.push(Taken::TooLarge(size.checked_neg()?)),
                Value::BulkString(payload) => batch.groups.last_mut()?.1.push(Taken::Message(payload.into())),
                fault => {
                    let [kind, queue] = <[Value; 2]>::try_from(array(fault)).ok()?.map(text);
                    match kind?.as_str() {
                        "released" => batch.released.push(queue?),
                        "undeclared" => batch.deleted.push(queue?),
                        _ => drop(batch.invalid.insert(queue?)),
                    }
                }
            }
        }
        Some(batch)
    }
}
