//! Turns a message of SQS into a delivery.

use std::collections::HashMap;

use celeriac_broker::Envelope;
use celeriac_broker::leased::Leased;
use serde::Deserialize;

use super::receipt::Receipt;
use crate::body;
use crate::bucket::Pointer;
use crate::error::RequestError;
use crate::names::GROUP;
use crate::queue::SqsQueue;

/// The attribute that counts the deliveries of a message.
pub(super) const RECEIVE_COUNT: &str = "ApproximateReceiveCount";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Received {
    message_id: String,
    receipt_handle: String,
    #[serde(default)]
    body: String,
    #[serde(default)]
    attributes: HashMap<String, String>,
}

impl Received {
    pub fn is_in_s3(&self) -> bool {
        Pointer::parse(&self.body).is_some()
    }

    pub fn group(&self) -> Option<String> {
        self.attributes.get(GROUP).cloned()
    }

    /// A receipt that is enough to extend the lease.
    pub fn receipt(&self) -> Receipt {
        Receipt { handle: self.receipt_handle.clone(), object: None, backoff: None }
    }

    /// `None` if the message is in S3 and cannot be read now. It is delivered again when its lease ends.
    pub async fn into_leased(self, queue: &SqsQueue) -> Option<Leased> {
        let Received { message_id: id, receipt_handle: handle, body, attributes } = self;
        let (body, object) = match Pointer::parse(&body) {
            None => (body.into_bytes(), None),
            Some(pointer) => match load(queue, &pointer).await {
                Ok(body) => (body, Some(pointer.key)),
                // The worker logs and rejects the pointer, like any message that is no task.
                Err(RequestError::Missing(_)) => (body.into_bytes(), None),
                Err(error) => {
                    tracing::error!(
                        "Cannot read the message {id} from S3, so it stays in {}: {error}",
                        queue.name
                    );
                    return None;
                }
            },
        };
        let count = attributes.get(RECEIVE_COUNT).and_then(|count| count.parse().ok()).unwrap_or(1);
        let mut envelope = body::decode(body);
        envelope.redelivered |= count > 1;
        // kombu does not put the group into a header, where the sender of a retry looks for it.
        if let Some(group) = attributes.get(GROUP) {
            envelope.message.headers.insert(GROUP, group.clone());
        }
        let receipt = Receipt { handle, object, backoff: backoff(queue, &envelope, count) };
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

/// The seconds for which a task stays hidden if this delivery fails (`kombu/transport/SQS`, `apply_backoff_policy`).
fn backoff(queue: &SqsQueue, envelope: &Envelope, count: u32) -> Option<u32> {
    let own = queue.options.predefined.get(&queue.name).filter(|own| !own.backoff_policy.is_empty())?;
    let task = envelope.message.headers.get("task")?.as_str()?;
    let seconds = own.backoff_policy.get(&count).unwrap_or(&queue.options.visibility_timeout);
    own.backoff_tasks.iter().any(|name| name == task).then_some(*seconds)
}
