//! Runs a late task from the store again if a fault of the broker may have spoiled its run.
//!
//! With Celery, the fault that loses a task's messages also loses its acknowledgement (`acks/doubt.rs`). The store keeps that.
//! So a *stamp* on the broker stands in for it: a number that counts the tasks which have ended.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Address, Error};
use celeriac_protocol::Message;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::limiter::Limiter;
use super::permits::MAX_ENDED;
use crate::request::RequestInfo;
use crate::worker::consumer::Consumer;

/// The least time between two stamps, and the most: while tasks are kept, and otherwise.
const PAUSE: Duration = Duration::from_millis(50);
const CHECK: Duration = Duration::from_secs(1);
const IDLE: Duration = Duration::from_secs(3_600);
/// For so long a broker may forget a task's messages, and for so many bytes of tasks.
const KEPT: Duration = Duration::from_secs(20);
const MAX_BYTES: usize = 16 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn watch(consumer: &Consumer, limiter: &Limiter) -> Infallible {
    let (name, history) = (Uuid::new_v4().simple().to_string(), &consumer.requests.acknowledged);
    // The tasks that the last stamps have counted, each with its time.
    let (mut count, mut kept) = (0_u64, VecDeque::<(Instant, u64, Arc<RequestInfo>)>::new());
    loop {
        let (ended, connection) = (limiter.permits.take_ended(), history.connection());
        let doubtful = ended.iter().find(|info| info.progress.is_doubtful());
        let mut has_failed = false;
        let before = loop {
            match timeout(TIMEOUT, stamp(consumer, &name, count + ended.len() as u64, doubtful)).await {
                Ok(Err(Error::Connect { .. } | Error::Lost(_))) | Err(_) => has_failed = true,
                Ok(before) => break before.ok().flatten(),
            }
            sleep(CHECK).await;
        };
        let was_lost =
            has_failed && (history.connection() != connection || !consumer.lifecycle.state().consumes());
        let forgotten = kept
            .split_off(kept.partition_point(|(_, number, _)| before.is_none_or(|before| *number <= before)));
        let (is_rolled_back, mut spoiled) =
            (!forgotten.is_empty(), Vec::from_iter(forgotten.into_iter().map(|one| one.2)));
        for info in ended {
            count += 1;
            if is_rolled_back || was_lost && info.progress.is_doubtful() {
                spoiled.push(info);
            } else if before.is_some() {
                kept.push_back((Instant::now(), count, info));
            }
        }
        if was_lost {
            spoiled
                .extend(limiter.permits.take_ended().into_iter().filter(|info| info.progress.is_doubtful()));
        }
        for info in spoiled {
            send_again(consumer, &info).await;
        }
        let mut bytes = 0;
        let recent = kept.iter().rev().take(MAX_ENDED).take_while(|(at, _, info)| {
            bytes += info.body.data.len();
            at.elapsed() < KEPT && bytes <= MAX_BYTES
        });
        kept.drain(..kept.len() - recent.count());
        sleep(PAUSE).await;
        let _ =
            timeout(if kept.is_empty() { IDLE } else { CHECK }, limiter.permits.has_ended.notified()).await;
    }
}

/// A broker without stamps has to answer too, if a task is in doubt.
async fn stamp(
    consumer: &Consumer,
    name: &str,
    number: u64,
    doubtful: Option<&Arc<RequestInfo>>,
) -> Result<Option<u64>, Error> {
    let publisher = consumer.producer.publisher();
    let connection = publisher.connection().await?;
    let outcome = match (connection.stamp(name, number).await, doubtful) {
        (Ok(None), Some(info)) if publisher.transport().name() == "amqp" => {
            connection.queue_len(&info.origin.queue).await.map(|_| None)
        }
        (outcome, _) => outcome,
    };
    publisher.notice(&connection, &outcome).await;
    outcome
}

async fn send_again(consumer: &Consumer, info: &RequestInfo) {
    tracing::warn!("Task {} runs again: the broker may have lost what it has sent", info.label());
    let mut message = info.message().into_message();
    // The store would take it for one that has run.
    message.headers.insert("celeriac_rerun", Uuid::new_v4().simple().to_string());
    resend(consumer, &info.origin.queue, message).await;
}

/// Sends a message of the store to its queue, and outlasts an outage of the broker.
pub(super) async fn resend(consumer: &Consumer, queue: &str, message: Message) {
    while let Err(error) =
        consumer.producer.publisher().publish(&Address::queue(queue), message.clone()).await
    {
        if !error.is_recoverable() {
            return tracing::error!("Cannot send a task from the store of limits to {queue}: {error}");
        }
        sleep(CHECK).await;
    }
}
