//! Keeps large messages in S3, in the format of Amazon's extended client libraries for SQS.

use bytes::Bytes;
use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use crate::error::RequestError;
use crate::service::{Request, Service};

const POINTER: &str = "software.amazon.payloadoffloading.PayloadS3Pointer";
const OLD_POINTER: &str = "com.amazon.sqs.javamessaging.MessageS3Pointer";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/');

/// What the queue has instead of a large message.
#[derive(Deserialize)]
pub(crate) struct Pointer {
    #[serde(rename = "s3BucketName")]
    pub bucket: String,
    #[serde(rename = "s3Key")]
    pub key: String,
}

impl Pointer {
    /// `None` for any other message, and for a key that could address something else than an object of the bucket.
    pub fn parse(body: &str) -> Option<Self> {
        let (class, pointer): (String, Pointer) = serde_json::from_str(body).ok()?;
        let is_object = pointer.key.split('/').all(|part| !matches!(part, "" | "." | ".."));
        (matches!(&*class, POINTER | OLD_POINTER) && is_object).then_some(pointer)
    }
}

#[derive(Clone)]
pub(crate) struct Bucket {
    pub name: String,
    pub s3: Service,
}

impl Bucket {
    /// Stores a message, and returns the text of its pointer.
    pub async fn store(&self, body: String) -> Result<String, RequestError> {
        let key = Uuid::new_v4().to_string();
        self.send(Method::PUT, &key, body.into()).await?;
        Ok(json!([POINTER, {"s3BucketName": self.name, "s3Key": key}]).to_string())
    }

    pub async fn load(&self, key: &str) -> Result<Vec<u8>, RequestError> {
        self.send(Method::GET, key, Bytes::new()).await.map_err(|error| match error {
            RequestError::Denied(reason) => RequestError::Denied(format!(
                "{reason} (the worker needs s3:GetObject, and s3:ListBucket to recognize a deleted object)"
            )),
            error => error,
        })
    }

    /// Deletes a message. A failure only leaves an object behind.
    pub async fn delete(&self, key: &str) {
        if let Err(error) = self.send(Method::DELETE, key, Bytes::new()).await {
            tracing::warn!("Cannot delete {key:?} from the bucket {}: {error}", self.name);
        }
    }

    async fn send(&self, method: Method, key: &str, body: Bytes) -> Result<Vec<u8>, RequestError> {
        let path = format!("{}/{}", self.name, utf8_percent_encode(key, ESCAPED));
        self.s3.send(&Request { method, path: &path, body, ..Request::default() }).await
    }
}
