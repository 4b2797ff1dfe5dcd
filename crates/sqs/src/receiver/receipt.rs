//! What is needed to settle a delivery.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Sessions keep it as text.
#[derive(Serialize, Deserialize)]
pub(super) struct Receipt {
    /// SQS's receipt handle.
    pub handle: String,
    /// The key of the message in the bucket.
    pub object: Option<String>,
    /// The seconds of the queue's backoff policy, if it applies to this task.
    pub backoff: Option<u32>,
}

impl Receipt {
    pub fn decode_all(texts: &[String]) -> Vec<Receipt> {
        texts.iter().filter_map(|text| serde_json::from_str(text).ok()).collect()
    }

    pub fn encode(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }

    /// The entry of `ChangeMessageVisibilityBatch`.
    pub fn hide_for(&self, seconds: u64) -> Value {
        json!({"ReceiptHandle": self.handle, "VisibilityTimeout": seconds})
    }
}
