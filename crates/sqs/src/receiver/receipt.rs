//! What is needed to settle a delivery.

use std::time::SystemTime;

use serde::{Deserialize, Serialize};

/// The shared consumer code keeps a receipt as an opaque string, so this is encoded as JSON.
#[derive(Serialize, Deserialize)]
pub(super) struct Receipt {
    /// SQS's receipt handle.
    pub handle: String,
    pub received: SystemTime,
    /// The S3 key of a large message's body, which is deleted together with the message.
    pub object: Option<String>,
    pub backoff: Backoff,
    /// Whether the message stays in its queue after any rejection, as with kombu before 5.7.
    pub is_kept: bool,
}

/// What the queue's backoff policy does if the task is rejected.
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq)]
pub(super) enum Backoff {
    /// The policy is not for this task.
    None,
    /// The policy has no delay for this number of deliveries, so the queue's visibility timeout applies.
    QueueTimeout,
    Seconds(u32),
}

impl Receipt {
    pub(super) fn decode_all(texts: &[String]) -> Vec<Receipt> {
        texts.iter().filter_map(|text| serde_json::from_str(text).ok()).collect()
    }

    pub(super) fn encode(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// The seconds for which a rejected message stays hidden. Without a backoff delay, that is the rest of the queue's
    /// visibility timeout, counted from the delivery, as in kombu.
    pub(super) fn delay(&self, queue_timeout: u32) -> u32 {
        let age = self.received.elapsed().unwrap_or_default().as_secs();
        match self.backoff {
            Backoff::Seconds(seconds) => seconds,
            // SQS refuses a timeout that ends more than 12 hours after the delivery, so the age is rounded up.
            _ => u64::from(queue_timeout).saturating_sub(age + 1) as u32,
        }
    }
}
