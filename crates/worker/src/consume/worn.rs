//! Replaces a countdown by a copy before the delivery limit of its quorum queue drops it.
//!
//! Each restart of a worker returns the countdowns that it holds, and the queue counts each return. A countdown near
//! the limit is *worn*. A RabbitMQ policy can set the limit without the worker knowing, so the copy is sent early
//! enough for a limit of 2. The original is acknowledged once the broker has confirmed the copy.

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Delivery, Error};
use celeriac_protocol::{Message, Value};
use chrono::{DateTime, TimeDelta, Utc};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::broker::topology::TaskQueue;
use crate::dispatch::{Input, Machine};
use crate::error::SendError;
use crate::publish::{Resend, resend};
use crate::request::{Request, delivery_count, forget_queue_counts};
use crate::shared::Consumer;

/// The returns after which a message is worn, unless its queue is declared with a lower limit.
const RETURNS: i64 = 2;
/// A countdown that is due sooner stays, because its copy would wait behind the whole queue.
const NEAR: TimeDelta = TimeDelta::seconds(60);
/// The most copies that are on their way. If the worker dies or is cut off, their tasks can run twice.
const MAX_COPIES: usize = 4;
/// How long a shutdown sends further copies, and how long it then waits for the last ones.
const END_TIMEOUT: Duration = Duration::from_secs(5);

type Tasks = Machine<Box<Request>>;

pub(super) struct Countdown {
    request: Box<Request>,
    eta: DateTime<Utc>,
    has_copy: bool,
}

/// The worn countdowns of one connection. Those that are dropped return to their queues as they came.
pub(super) struct WornCountdowns {
    consumer: Arc<Consumer>,
    copies: FuturesUnordered<BoxFuture<'static, Countdown>>,
    /// Limits the copies that are on their way. It is closed after a failure, which the next copy would meet too.
    turns: Arc<Semaphore>,
}

impl WornCountdowns {
    pub(super) fn new(consumer: &Arc<Consumer>) -> Self {
        let turns = Arc::new(Semaphore::new(MAX_COPIES));
        WornCountdowns { consumer: consumer.clone(), copies: FuturesUnordered::new(), turns }
    }

    /// The copy to send for a message, if that is worn and the copy cannot push another message out of a full queue.
    pub(super) fn copy_of(&self, delivery: &Delivery) -> Option<Box<Message>> {
        let returns = delivery.redelivered.then(|| delivery_count(&delivery.message.headers))??;
        let queues = self.consumer.queues.lock();
        let queue = queues.iter().find(|queue| *queue.name() == *delivery.queue)?;
        let limit = queue.delivery_limit().filter(|limit| *limit > 0);
        let is_worn = returns >= limit.map_or(RETURNS, |limit| limit.min(RETURNS));
        // Replacing countdowns is part of the cure `celeriac_fetch_past_countdowns`.
        (is_worn && !evicts(queue) && self.consumer.app.policy.fetches_past_countdowns).then(|| {
            let mut copy = Box::new(delivery.message.clone());
            forget_queue_counts(&mut copy);
            copy
        })
    }

    /// Sends the copy as soon as `turns` allows. If the ETA comes [`NEAR`] first, the machine gets the original.
    pub(super) fn replace(
        &mut self,
        mut request: Box<Request>,
        eta: DateTime<Utc>,
        copy: Box<Message>,
        machine: &mut Tasks,
    ) {
        let Ok(left) = (eta - self.consumer.producer.now() - NEAR).to_std() else {
            return machine.handle(Input::Received(request, Some(eta)));
        };
        // `hold_outside` exempts up to `eta_task_limit` waiting originals from the prefetch count. No `release_outside`
        // has to follow, because on RabbitMQ only the machine keeps track of exemptions.
        if self.copies.len() < self.consumer.settings.eta_task_limit {
            machine.hold_outside(&mut request.ack.ticket, &request.info.origin.queue);
        }
        let (turns, producer) = (self.turns.clone(), self.consumer.producer.clone());
        let copying = async move {
            let mut countdown = Countdown { request, eta, has_copy: false };
            let Ok(Ok(_turn)) = timeout(left, turns.acquire()).await else { return countdown };
            // If the delivery is not certainly this worker's any more, another worker may have the message.
            if !countdown.request.ack.is_claimed() {
                return countdown;
            }
            let queue = countdown.request.info.origin.queue.clone();
            match resend(&producer, Resend::Countdown(&queue, copy)).await {
                Ok(()) => {
                    countdown.has_copy = true;
                    countdown.request.ack.ack_now();
                    countdown.request.forget(); // so that its drop does not count as the task's end
                }
                Err(_) if turns.is_closed() => {}
                Err(error) => {
                    turns.close();
                    let reason = match error {
                        SendError::Broker(Error::NotFound(_)) => "it is gone".to_owned(),
                        error => error.to_string(),
                    };
                    tracing::warn!(
                        "Cannot protect countdowns from the delivery limit of the queue {queue}: {reason}"
                    );
                }
            }
            countdown
        };
        self.copies.push(copying.boxed());
    }

    /// Waits until a copy is confirmed or given up. `None` if there is none.
    pub(super) async fn next(&mut self) -> Option<Countdown> {
        self.copies.next().await
    }

    /// Sends the remaining copies, because a return at the shutdown would count as a delivery.
    pub(super) async fn finish(&mut self) {
        self.drain().await;
        // No further copy starts now. Those on their way are awaited, or their originals would return beside them.
        self.turns.close();
        self.drain().await;
    }

    async fn drain(&mut self) {
        let _ = timeout(END_TIMEOUT, async { while self.next().await.is_some() {} }).await;
    }
}

/// Whether a queue drops its oldest message when it is full.
fn evicts(queue: &TaskQueue) -> bool {
    let overflow = queue.queue.arguments.get("x-overflow").and_then(Value::as_str);
    queue.has_max_length() && overflow.is_none_or(|overflow| overflow == "drop-head")
}

impl Countdown {
    /// Gives its task to the machine, unless the copy has taken its place.
    pub(super) fn settle(self, machine: &mut Tasks) {
        if !self.has_copy {
            machine.handle(Input::Received(self.request, Some(self.eta)));
        }
    }
}
