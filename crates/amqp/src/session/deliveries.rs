//! Moves deliveries from the client library to the inbox of the session.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use amqprs::channel::ConsumerMessage;
use celeriac_broker::{Delivery, Event};
use tokio::sync::{mpsc, oneshot};

use super::credit::Credit;
use crate::convert;
use crate::lock::lock;

/// The largest number of deliveries that are taken from the client library at once.
const BATCH: usize = 256;

/// The last tag that the channel has delivered. It may lag a little behind.
pub(super) type LastTag = Arc<AtomicU64>;

/// Keeps the deliveries of a queue in order while it has several consumers.
#[derive(Default)]
pub(super) struct DeliverySorter {
    pub has_several_consumers: AtomicBool,
    buffer: Mutex<Vec<Delivery>>,
}

/// Passes on the deliveries of one consumer until it is cancelled. The receiver of `_drained` completes when
/// this ends.
pub(super) async fn forward(
    mut deliveries: mpsc::UnboundedReceiver<ConsumerMessage>,
    queue: Arc<str>,
    sorter: Arc<DeliverySorter>,
    last_tag: LastTag,
    credit: Arc<Credit>,
    events: mpsc::UnboundedSender<Event>,
    _drained: oneshot::Sender<()>,
) {
    let mut batch = Vec::with_capacity(BATCH);
    while deliveries.recv_many(&mut batch, BATCH).await > 0 {
        if let Some(last) = batch.last().and_then(|message| message.deliver.as_ref()) {
            last_tag.fetch_max(last.delivery_tag(), Ordering::Relaxed);
        }
        credit.spend(batch.iter().filter_map(|message| Some(message.deliver.as_ref()?.delivery_tag())));
        let mut received = batch.drain(..).filter_map(|message| read(message, &queue));
        let is_open = if sorter.has_several_consumers.load(Ordering::Relaxed) {
            lock(&sorter.buffer).extend(received);
            // The other consumers add their earlier deliveries now: their tasks were woken before this one
            // continues.
            tokio::task::yield_now().await;
            let mut together = std::mem::take(&mut *lock(&sorter.buffer));
            together.sort_unstable_by_key(|delivery| delivery.tag);
            together.into_iter().all(|delivery| events.send(Event::Delivery(delivery)).is_ok())
        } else {
            received.all(|delivery| events.send(Event::Delivery(delivery)).is_ok())
        };
        if !is_open {
            return;
        }
    }
}

fn read(message: ConsumerMessage, queue: &Arc<str>) -> Option<Delivery> {
    // The library always sets these. An incomplete delivery could not be settled.
    let (deliver, properties) = (message.deliver?, message.basic_properties?);
    Some(Delivery {
        tag: deliver.delivery_tag(),
        redelivered: deliver.redelivered(),
        exchange: deliver.exchange().clone(),
        routing_key: deliver.routing_key().clone(),
        queue: queue.clone(),
        message: convert::message(&properties, message.content.unwrap_or_default()),
    })
}
