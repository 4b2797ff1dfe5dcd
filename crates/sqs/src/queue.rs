//! A queue in SQS, and the requests that senders and receivers have in common.

use std::collections::HashMap;
use std::sync::Arc;

use celeriac_broker::Error;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::bucket::Bucket;
use crate::error::RequestError;
use crate::limits::MAX_BATCH;
use crate::options::Options;
use crate::service::Service;

#[derive(Clone)]
pub(crate) struct SqsQueue {
    /// Its name in SQS.
    pub name: String,
    pub url: String,
    pub sqs: Service,
    pub bucket: Option<Bucket>,
    pub options: Arc<Options>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Response {
    attributes: HashMap<String, String>,
    messages: Vec<Value>,
    successful: Vec<Entry>,
    failed: Vec<Entry>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Entry {
    id: String,
    code: String,
    message: Option<String>,
    sender_fault: bool,
}

impl SqsQueue {
    /// Calls an action. `input` is an object, without the URL of the queue.
    pub async fn call<T: DeserializeOwned>(&self, action: &str, mut input: Value) -> Result<T, RequestError> {
        input["QueueUrl"] = self.url.as_str().into();
        self.sqs.call(action, &input).await
    }

    /// Calls a batch action, and returns the outcome of each entry. The entries are objects without ids.
    pub async fn batch(
        &self,
        action: &str,
        mut entries: Vec<Value>,
    ) -> Result<Vec<Result<(), RequestError>>, RequestError> {
        let ids: Vec<_> = (0..entries.len()).map(|index| index.to_string()).collect();
        for (entry, id) in entries.iter_mut().zip(&ids) {
            entry["Id"] = id.as_str().into();
        }
        let response: Response = self.call(action, Value::from_iter([("Entries", entries)])).await?;
        let outcome = |id: &String| match response.failed.iter().find(|entry| entry.id == *id) {
            Some(Entry { code, message, sender_fault, .. }) => {
                let status = if *sender_fault { 400 } else { 500 };
                Err(RequestError::from_code(status, code, message.as_deref().unwrap_or_default()))
            }
            None if response.successful.iter().any(|entry| entry.id == *id) => Ok(()),
            None => Err(RequestError::Unavailable(format!("the response to {action} lacks an entry"))),
        };
        Ok(ids.iter().map(outcome).collect())
    }

    pub async fn attribute(&self, name: &str) -> Result<Option<String>, RequestError> {
        let mut response: Response =
            self.call("GetQueueAttributes", json!({"AttributeNames": [name]})).await?;
        Ok(response.attributes.remove(name).filter(|value| !value.is_empty()))
    }

    /// The approximate number of messages that wait.
    pub async fn length(&self) -> Result<u64, RequestError> {
        let length = self.attribute("ApproximateNumberOfMessages").await?;
        Ok(length.and_then(|length| length.parse().ok()).unwrap_or(0))
    }

    /// Deletes all messages, and returns the approximate number of those that waited.
    pub async fn purge(&self) -> Result<u64, RequestError> {
        let length = self.length().await?;
        match self.call::<Response>("PurgeQueue", json!({})).await {
            // SQS allows one purge a minute.
            Err(error) if error.to_string().contains("PurgeQueueInProgress") => self.drain(length).await,
            purged => purged.map(|_| length),
        }
    }

    /// Receives and deletes about `count` messages, and returns their number.
    async fn drain(&self, count: u64) -> Result<u64, RequestError> {
        let mut deleted = 0;
        while deleted < count {
            let input = json!({"MaxNumberOfMessages": MAX_BATCH, "WaitTimeSeconds": 1});
            let Response { messages, .. } = self.call("ReceiveMessage", input).await?;
            if messages.is_empty() {
                break;
            }
            deleted += messages.len() as u64;
            let entries = messages.iter().map(|one| json!({"ReceiptHandle": one.get("ReceiptHandle")}));
            self.batch("DeleteMessageBatch", entries.collect())
                .await?
                .into_iter()
                .collect::<Result<(), _>>()?;
        }
        Ok(deleted)
    }

    pub fn error(&self, error: RequestError) -> Error {
        error.about(&self.options.display_url, &self.name)
    }
}
