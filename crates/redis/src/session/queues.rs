//! The queues that a session consumes, and its registration as their consumer.

use std::collections::HashMap;
use std::sync::Arc;

use celeriac_broker::{Error, Subscription};

use super::candidates::FEW;
use super::held::ConsumedQueue;
use super::line::Line;
use super::polling::Polling;
use crate::connection_state::ConnectionState;
use crate::fanout::FanoutSubscriptions;
use crate::leases::format::suffix;
use crate::owner::shared_queues::empty_handover;
use crate::reply::number;
use crate::signals::Signals;

pub(super) struct ConsumedQueues {
    connection: Arc<ConnectionState>,
    fanout: Arc<FanoutSubscriptions>,
    signals: Arc<Signals>,
    session: u64,
    /// In the order in which they are served, as long as they are few.
    queues: Vec<ConsumedQueue>,
    by_name: HashMap<Arc<str>, ConsumedQueue>,
    last_number: u64,
    /// Whether any queue has lists in Redis; one of a fan-out exchange has none.
    pub has_lists: bool,
    /// Whether more than [`FEW`] have.
    pub are_many: bool,
    /// Whether the messages of one of them need no room.
    pub has_no_ack: bool,
}

impl ConsumedQueues {
    pub(super) fn new(
        connection: Arc<ConnectionState>,
        fanout: Arc<FanoutSubscriptions>,
        signals: Arc<Signals>,
        session: u64,
    ) -> Self {
        let (queues, by_name, last_number, has_lists, are_many, has_no_ack) = Default::default();
        ConsumedQueues {
            connection,
            fanout,
            signals,
            session,
            queues,
            by_name,
            last_number,
            has_lists,
            are_many,
            has_no_ack,
        }
    }

    pub(super) fn get(&self, name: &str) -> Option<&ConsumedQueue> {
        self.by_name.get(name)
    }

    pub(super) fn with_lists(&self) -> impl Iterator<Item = &ConsumedQueue> {
        self.queues.iter().filter(|queue| !self.fanout.has_queue(&queue.name))
    }

    /// Moves the queues that have delivered most to the end, as kombu's round robin does (`kombu/utils/scheduling.py`).
    pub(super) fn rotate(&mut self, taken: impl Fn(&str) -> usize) {
        self.queues.sort_by_cached_key(|queue| taken(&queue.name));
    }

    pub(super) async fn subscribe(
        &mut self,
        subscription: &Subscription,
        polling: &mut Polling,
        line: &mut Line,
    ) -> Result<(), Error> {
        let name = subscription.queue.as_str();
        if self.get(name).is_some() {
            return Ok(());
        }
        let client = &self.connection.client;
        self.last_number += 1;
        let queue = ConsumedQueue {
            name: name.into(),
            number: self.last_number,
            no_ack: subscription.no_ack,
            lists: client.keys.lists(name).collect(),
            suffix: suffix(name).into(), // the bytes that follow the message in a lease
        };
        // A session may block on a queue's lists over extra sockets, which `line` manages. A queue without
        // acknowledgements only has replies for one client, and is not worth these sockets.
        let has_line = !queue.no_ack && !self.fanout.has_queue(name);
        if has_line {
            // Requeues any message that Redis was handing to a blocked session when that session died.
            empty_handover(&self.connection, name).await?;
        }
        // The answer is the number of consumers. -3 means that other workers have taken this connection for dead.
        let consumers = match self.call("subscribe", name, subscription.exclusive).await? {
            count @ 0.. => usize::try_from(count).unwrap_or(1),
            -1 => return Err(Error::NotFound(format!("queue {name}"))),
            -3 => return Err(self.connection.reaped()),
            _ => {
                let broker = client.display_url.clone();
                let reason = format!("exclusive use of the queue {name} conflicts with another consumer");
                return Err(Error::AccessRefused { broker, reason });
            }
        };
        if let Err(error) = self.fanout.add_consumer(name, self.session).await {
            self.leave(name).await?;
            return Err(error);
        }
        // Lists need Redis's notifications of changes, or else more frequent polls. A fan-out queue has no lists.
        polling.has_notifications &= self.fanout.has_queue(name) || client.is_tracking().await;
        polling.is_due = true;
        if has_line {
            line.add(&queue, consumers);
        }
        if !self.fanout.has_queue(name) {
            self.signals.watch(&queue.name, &queue.lists);
            polling.candidates.add(&queue, 0);
        }
        self.by_name.insert(queue.name.clone(), queue.clone());
        self.queues.push(queue);
        self.count_lists();
        Ok(())
    }

    pub(super) async fn unsubscribe(&mut self, name: &str) -> Result<(), Error> {
        if self.get(name).is_none() {
            return Ok(());
        }
        self.remove(name);
        self.leave(name).await
    }

    /// Stops consuming a queue that does not exist any more.
    pub(super) async fn remove_deleted(&mut self, name: &str) -> Result<(), Error> {
        self.remove(name);
        self.fanout.remove_consumer(name, self.session).await
    }

    pub(super) async fn leave_all(&mut self) -> Result<(), Error> {
        self.by_name.clear();
        for queue in std::mem::take(&mut self.queues) {
            self.leave(&queue.name).await?;
        }
        Ok(())
    }

    fn remove(&mut self, name: &str) {
        self.queues.retain(|queue| *queue.name != *name);
        self.by_name.remove(name).inspect(|queue| self.signals.unwatch(&queue.lists));
        self.signals.with_fanout(|buffer| buffer.remove_queue(name));
        self.count_lists();
    }

    fn count_lists(&mut self) {
        let count = self.with_lists().take(FEW + 1).count();
        (self.has_lists, self.are_many) = (count > 0, count > FEW);
        self.has_no_ack = self.queues.iter().any(|queue| queue.no_ack);
    }

    async fn leave(&self, name: &str) -> Result<(), Error> {
        self.fanout.remove_consumer(name, self.session).await?;
        self.call("unsubscribe", name, /* exclusive */ false).await.map(drop)
    }

    /// Runs an action of `queue.lua` as this consumer.
    async fn call(&self, action: &str, queue: &str, exclusive: bool) -> Result<i64, Error> {
        let ConnectionState { client, owner, .. } = &*self.connection;
        let consumer = format!("{owner}.{}", self.session);
        let mut keys = vec![client.keys.owned(owner), client.keys.consumers(queue)];
        let answer = client.call_with(&client.scripts.queue, &mut keys, |call| {
            call.arg(action).arg(queue).arg(owner).arg(&consumer).arg(u8::from(exclusive))
        });
        Ok(number(&answer.await?).unwrap_or(0))
    }
}
