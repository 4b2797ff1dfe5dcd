//! What the producer and the worker of a `TestApp` tell the test.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use async_trait::async_trait;
use celeriac_broker::lock::lock;
use celeriac_broker::{Address, Error};
use celeriac_worker::{Consumer, Step};
use tokio::sync::Notify;

use super::sent::Sent;

#[derive(Default)]
pub(super) struct Record {
    calls: Mutex<Calls>,
    pub has_started: Notify,
    pub task_ended: Notify,
}

#[derive(Default)]
pub(super) struct Calls {
    pub sent: Vec<Sent>,
    /// The queues to which calls were sent. The worker consumes all of them.
    pub queues: BTreeSet<String>,
    /// Each task with each exchange and routing key to which it was sent.
    pub destinations: BTreeSet<(String, String, String)>,
    pub consumer: Weak<Consumer>,
}

impl Record {
    pub(super) fn calls(&self) -> MutexGuard<'_, Calls> {
        lock(&self.calls)
    }

    pub(super) fn add(&self, sent: Sent, address: &Address) {
        let mut calls = self.calls();
        calls.destinations.insert((sent.task.clone(), address.exchange.clone(), address.routing_key.clone()));
        if let Some(queue) = &sent.queue
            && calls.queues.insert(queue.clone())
            && let Some(consumer) = calls.consumer.upgrade()
        {
            consumer.consume(queue);
        }
        calls.sent.push(sent);
    }
}

/// A bootstep that subscribes to the queues used so far, and gives its consumer to `Record::add` for later ones.
pub(super) struct ConsumeAll(pub Arc<Record>);

#[async_trait]
impl Step for ConsumeAll {
    fn label(&self) -> &'static str {
        "ConsumeAll"
    }

    fn requires(&self) -> &'static [&'static str] {
        &["Tasks"]
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        let mut calls = self.0.calls();
        calls.queues.iter().for_each(|queue| consumer.consume(queue));
        calls.consumer = Arc::downgrade(consumer);
        self.0.has_started.notify_one();
        Ok(())
    }

    async fn stop(&mut self) {}
}
