//! Moves deliveries from the AMQP client to the session's inbox, the channel of events that the worker reads.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use celeriac_broker::lock::lock;
use celeriac_broker::{Delivery, Event};
use tokio::sync::{mpsc, oneshot};

use super::credit::Credit;
use crate::client::Delivered;

/// The largest number of deliveries that are taken from the client at once.
const BATCH: usize = 256;

/// The last tag that the channel has delivered. It may lag a little behind.
pub(super) type LastTag = Arc<AtomicU64>;

/// Keeps the deliveries of a queue in order while it has several consumers.
#[derive(Default)]
pub(super) struct DeliverySorter {
    pub has_several_consumers: AtomicBool,
    buffer: Mutex<Vec<Delivery>>,
}

/// Passes on the deliveries of one consumer until it is cancelled, and counts them against its prefetch limit in
/// `credit`. The receiver of `_drained` completes when this ends.
pub(super) async fn forward(
    mut deliveries: mpsc::UnboundedReceiver<Delivered>,
    queue: Arc<str>,
    sorter: Arc<DeliverySorter>,
    last_tag: LastTag,
    credit: Arc<Credit>,
    events: mpsc::UnboundedSender<Event>,
    _drained: oneshot::Sender<()>,
) {
    let mut batch = Vec::with_capacity(BATCH);
    while deliveries.recv_many(&mut batch, BATCH).await > 0 {
        if let Some(last) = batch.last() {
            last_tag.fetch_max(last.tag, Ordering::Relaxed);
        }
        credit.spend(batch.iter().map(|message| message.tag));
        let mut received = batch.drain(..).map(|message| read(message, &queue));
        let is_open = if sorter.has_several_consumers.load(Ordering::Relaxed) {
            lock(&sorter.buffer).extend(received);
            // The tasks of other consumers with earlier deliveries were woken before this one. Yielding lets them add
            // those to the buffer, so that all leave in the order of their tags.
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

pub(super) fn read(
    Delivered { tag, redelivered, exchange, routing_key, message }: Delivered,
    queue: &Arc<str>,
) -> Delivery {
    Delivery { tag, redelivered, exchange, routing_key, queue: queue.clone(), message }
}
