//! Keeps large messages in S3, in the format of Amazon's extended client libraries for SQS.

use serde::Deserialize;
use serde_json::json;
use uuid::Uuid;

use crate::error::{RequestError, with_causes};

/// The Java class names that start the JSON of a pointer, `[class, {bucket, key}]`, in newer and older libraries.
const POINTER: &str = "software.amazon.payloadoffloading.PayloadS3Pointer";
const OLD_POINTER: &str = "com.amazon.sqs.javamessaging.MessageS3Pointer";

/// The location of a large message in S3. The queue carries this pointer instead of the message.
#[derive(Deserialize)]
pub(crate) struct Pointer {
    #[serde(rename = "s3BucketName")]
    pub bucket: String,
    #[serde(rename = "s3Key")]
    pub key: String,
}

impl Pointer {
    /// `None` for any other message, and for a key that could address something else than an object of the bucket.
    pub(crate) fn parse(body: &str) -> Option<Self> {
        let (class, pointer): (String, Pointer) = serde_json::from_str(body).ok()?;
        let is_object = pointer.key.split('/').all(|part| !matches!(part, "" | "." | ".."));
        (matches!(&*class, POINTER | OLD_POINTER) && is_object).then_some(pointer)
    }
}

#[derive(Clone)]
pub(crate) struct Bucket {
    pub name: String,
    pub s3: aws_sdk_s3::Client,
}

impl Bucket {
    /// Stores a message, and returns the text of its pointer.
    pub(crate) async fn store(&self, body: String) -> Result<String, RequestError> {
        let key = Uuid::new_v4().to_string();
        self.s3.put_object().bucket(&self.name).key(&key).body(body.into_bytes().into()).send().await?;
        Ok(json!([POINTER, {"s3BucketName": self.name, "s3Key": key}]).to_string())
    }

    pub(crate) async fn load(&self, key: &str) -> Result<Vec<u8>, RequestError> {
        let object = self.s3.get_object().bucket(&self.name).key(key).send().await;
        let object = object.map_err(|error| match error.into() {
            RequestError::Denied(reason) => RequestError::Denied(format!(
                "{reason} (the worker needs s3:GetObject, and s3:ListBucket to recognize a deleted object)"
            )),
            error => error,
        })?;
        let body =
            object.body.collect().await.map_err(|error| RequestError::Unavailable(with_causes(&error)))?;
        Ok(body.into_bytes().into())
    }

    /// Deletes a message. A failure only leaves an object behind.
    pub(crate) async fn delete(&self, key: &str) {
        if let Err(error) = self.s3.delete_object().bucket(&self.name).key(key).send().await {
            tracing::warn!(
                "Cannot delete {key:?} from the bucket {}: {}",
                self.name,
                RequestError::from(error)
            );
        }
    }
}
