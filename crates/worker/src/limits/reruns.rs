//! Runs a late task from the limit store again if its run is *spoiled*: the broker may have lost what the task sent.
//!
//! With Celery, such a fault also loses the task's acknowledgement, so the task runs again (`acks/rerun.rs`). Here the
//! store has the acknowledgement. So the worker numbers the tasks that end, and writes the latest number to the broker,
//! as a *stamp*. A task is sent to its queue again in two cases:
//!
//! - The broker returns an older stamp than the task's. It has rolled back.
//! - The connection is lost before the task's stamp is written, and the task `may_be_spoiled`: it has failed, or a
//!   fault of the broker may have lost its result or a message that it sent.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::backoff::Backoff;
use celeriac_protocol::Message;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::error::SendError;
use crate::publish::{Resend, resend};
use crate::request::RequestInfo;
use crate::shared::Consumer;
use crate::shared::limiter::Limiter;
use crate::shared::limiter::permits::MAX_ENDED;

/// The least time between two stamps. The most is `CHECK` while stamped tasks are remembered, and `IDLE` otherwise.
const PAUSE: Duration = Duration::from_millis(50);
const CHECK: Duration = Duration::from_secs(1);
const IDLE: Duration = Duration::from_secs(3_600);
/// How long stamped tasks are remembered in case of a rollback, and the most bytes of their bodies.
const KEPT: Duration = Duration::from_secs(20);
const MAX_BYTES: usize = 16 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);
/// The longest pause after a stamp that has failed.
const LONGEST_RETRY: Duration = Duration::from_secs(4);

/// A task that a stamp has counted, and whose messages the broker may still forget.
struct Counted {
    at: Instant,
    number: u64,
    info: Arc<RequestInfo>,
}

pub(super) async fn watch(consumer: &Consumer, limiter: &Limiter) -> ! {
    let name = Uuid::new_v4().simple().to_string();
    let history = &consumer.requests.acknowledged;
    let mut count = 0_u64;
    let mut kept = VecDeque::<Counted>::new();
    let mut uncounted = Vec::new();
    loop {
        uncounted.extend(limiter.permits.take_ended());
        let ended = std::mem::take(&mut uncounted);
        // The number of the consuming connection, which grows with each reconnect.
        let connection = history.connection();
        let first_spoiled = ended.iter().find(|info| info.progress.may_be_spoiled());
        let (mut has_failed, mut pauses) = (false, Backoff::new(CHECK, LONGEST_RETRY));
        // The stamp that the broker had before this one; `None` if it keeps none. Only lost connections and
        // timeouts are retried.
        let before = loop {
            match timeout(TIMEOUT, stamp(consumer, &name, count + ended.len() as u64, first_spoiled)).await {
                Ok(Err(Error::Connect { .. } | Error::Lost(_))) | Err(_) => has_failed = true,
                Ok(before) => break before.ok().flatten(),
            }
            sleep(pauses.pause()).await;
        };
        // A stamp has failed, and the consuming connection was replaced or is down.
        let was_lost =
            has_failed && (history.connection() != connection || !consumer.lifecycle.state().consumes());
        let mut spoiled = take_forgotten(&mut kept, before);
        let is_rolled_back = !spoiled.is_empty();
        for info in ended {
            count += 1;
            let may_have_lost_messages = was_lost && info.progress.may_be_spoiled();
            if is_rolled_back || may_have_lost_messages {
                spoiled.push(info);
            } else if before.is_some() {
                kept.push_back(Counted { at: Instant::now(), number: count, info });
            }
        }
        if was_lost {
            // A task that came after the reconnect has not met the fault. The next stamp counts it.
            let current = consumer.lifecycle.state().consumes().then(|| history.connection());
            for info in limiter.permits.take_ended() {
                if Some(info.connection) == current {
                    uncounted.push(info);
                } else if info.progress.may_be_spoiled() {
                    spoiled.push(info);
                }
            }
        }
        for info in spoiled {
            send_again(consumer, &info).await;
        }
        drop_old(&mut kept);
        sleep(PAUSE).await;
        let longest_wait = if kept.is_empty() { IDLE } else { CHECK };
        let _ = timeout(longest_wait, limiter.permits.has_ended.notified()).await;
    }
}

/// Removes the tasks that have ended after the last stamp which the broker still has.
fn take_forgotten(kept: &mut VecDeque<Counted>, last_stamp: Option<u64>) -> Vec<Arc<RequestInfo>> {
    let Some(last_stamp) = last_stamp else { return Vec::new() };
    let remembered = kept.partition_point(|task| task.number <= last_stamp);
    kept.drain(remembered..).map(|task| task.info).collect()
}

fn drop_old(kept: &mut VecDeque<Counted>) {
    let mut bytes = 0;
    let recent = kept.iter().rev().take(MAX_ENDED).take_while(|task| {
        bytes += task.info.body.data.len();
        task.at.elapsed() < KEPT && bytes <= MAX_BYTES
    });
    let old = kept.len() - recent.count();
    kept.drain(..old);
}

/// Writes a stamp under this worker's `name`, and returns the one before it. If the broker has none, and a task may be
/// `spoiled`, the broker is asked for the length of that task's queue, only to see whether the connection holds.
async fn stamp(
    consumer: &Consumer,
    name: &str,
    number: u64,
    spoiled: Option<&Arc<RequestInfo>>,
) -> Result<Option<u64>, Error> {
    let publisher = consumer.producer.publisher();
    let connection = publisher.connection().await?;
    let before = match connection.marks() {
        Some(marks) => marks.stamp(name, number).await,
        None => Ok(None),
    };
    let outcome = match (before, spoiled) {
        (Ok(None), Some(info)) if publisher.transport().quirks().may_lack_stamps => {
            connection.queue_len(&info.origin.queue).await.map(|_| None)
        }
        (outcome, _) => outcome,
    };
    publisher.note_outcome(&connection, &outcome);
    outcome
}

async fn send_again(consumer: &Consumer, info: &RequestInfo) {
    tracing::warn!("Task {} runs again: the broker may have lost what it has sent", info.label());
    let mut message = info.message().into_message();
    // Without a new header, the store would take it for the message that has run.
    message.headers.insert("celeriac_rerun", Uuid::new_v4().simple().to_string());
    return_to_queue(consumer, &info.origin.queue, message).await;
}

/// Sends a message of the store to its queue, and outlasts an outage of the broker.
pub(super) async fn return_to_queue(consumer: &Consumer, queue: &str, message: Message) {
    let reason = match resend(&consumer.producer, Resend::FromStore(queue, &message)).await {
        Ok(()) => return,
        Err(SendError::Broker(error)) => error.to_string(),
        Err(error) => error.to_string(),
    };
    tracing::error!("Cannot send a task from the limit store to {queue}: {reason}");
}
