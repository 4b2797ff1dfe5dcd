//! Turns a message of SQS into a delivery.

use std::time::SystemTime;

use aws_sdk_sqs::types::Message;
use aws_sdk_sqs::types::MessageSystemAttributeName::{ApproximateReceiveCount, MessageGroupId};
use celeriac_broker::leased::Leased;
use celeriac_broker::{DEAD_LETTER_REASON, Envelope};

use super::details;
use super::receipt::{Backoff, Receipt};
use crate::body;
use crate::bucket::Pointer;
use crate::error::RequestError;
use crate::names::GROUP;
use crate::queue::SqsQueue;

pub(super) struct Received {
    id: String,
    pub handle: String,
    time: SystemTime,
    /// Where the body is in S3, if it was too large for the queue.
    pointer: Option<Pointer>,
    message: Message,
}

impl Received {
    /// `None` for a message without an id or a receipt handle, which cannot be settled.
    pub(super) fn new(message: Message) -> Option<Self> {
        Some(Received {
            id: message.message_id.clone()?,
            handle: message.receipt_handle.clone()?,
            time: SystemTime::now(),
            pointer: message.body().and_then(Pointer::parse),
            message,
        })
    }

    pub(super) fn is_in_s3(&self) -> bool {
        self.pointer.is_some()
    }

    pub(super) fn group(&self) -> Option<&String> {
        self.message.attributes()?.get(&MessageGroupId)
    }

    /// Decodes the message, and builds the receipt by which it is settled. `None` if its body is in S3 and cannot be
    /// read now. It is delivered again when its lease ends.
    pub(super) async fn read(&self, queue: &SqsQueue) -> Option<Leased> {
        let Received { id, handle, time, pointer, message } = self;
        let plain = || message.body().unwrap_or_default().as_bytes().to_vec();
        let (body, object) = match pointer {
            None => (plain(), None),
            Some(pointer) => match load(queue, pointer).await {
                Ok(body) => (body, Some(pointer.key.clone())),
                // The object is gone. The pointer becomes the body, which the worker logs and rejects as no task.
                Err(RequestError::Missing(_)) => (plain(), None),
                Err(error) => {
                    tracing::error!(
                        "Cannot read the message {id} from S3, so it stays in {}: {error}",
                        queue.name
                    );
                    return None;
                }
            },
        };
        let count =
            message.attributes().and_then(|all| all.get(&ApproximateReceiveCount)?.parse().ok()).unwrap_or(1);
        let mut envelope = body::decode(body);
        envelope.redelivered |= count > 1;
        // A retry takes its message group from this header, which kombu does not set.
        if let Some(group) = self.group() {
            envelope.message.headers.insert(GROUP, group.clone());
        }
        if queue.options.has_details {
            details::add(&mut envelope, message, &queue.url);
        }
        let backoff = backoff(queue, &envelope, count).unwrap_or(Backoff::None);
        // Older kombu leaves rejected messages in the queue. One that has reached its delivery limit is exempt.
        let is_kept = queue.keeps_rejected && envelope.message.headers.get(DEAD_LETTER_REASON).is_none();
        let receipt = Receipt { handle: handle.clone(), received: *time, object, backoff, is_kept };
        // The consumer skips a repeat of an id that it holds. Without lease renewal, a redelivery must run as on
        // Celery, so each delivery gets its own id.
        let id = if queue.renews { id.clone() } else { format!("{id} {count}") };
        Some(Leased { id, receipt: receipt.encode(), envelope })
    }
}

/// Only the configured bucket is used: a sender must not make the worker read and delete other objects.
async fn load(queue: &SqsQueue, pointer: &Pointer) -> Result<Vec<u8>, RequestError> {
    match queue.bucket.as_ref().filter(|bucket| bucket.name == pointer.bucket) {
        Some(bucket) => bucket.load(&pointer.key).await,
        None => {
            let name: String = pointer.bucket.chars().take(100).collect();
            Err(RequestError::Denied(format!("large_payload_bucket is not {name:?}")))
        }
    }
}

/// When the task returns if its delivery number `count` is rejected (`kombu/transport/SQS`, `apply_backoff_policy`).
/// `None` unless it is among the `backoff_tasks` of a predefined queue.
fn backoff(queue: &SqsQueue, envelope: &Envelope, count: u32) -> Option<Backoff> {
    let own = queue.options.predefined.get(&queue.name).filter(|own| !own.backoff_policy.is_empty())?;
    let task = envelope.message.headers.get("task")?.as_str()?;
    let backoff = own.backoff_policy.get(&count).copied().map_or(Backoff::QueueTimeout, Backoff::Seconds);
    own.backoff_tasks.iter().any(|name| name == task).then_some(backoff)
}
