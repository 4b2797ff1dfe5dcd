//! Finds and creates queues.

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::Error;
use celeriac_broker::leased::{LeasedQueue, LeasedQueues};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::bucket::Bucket;
use crate::error::RequestError;
use crate::names::{is_fifo, sqs_name};
use crate::options::{Access, Options};
use crate::queue::SqsQueue;
use crate::receiver::Receiver;
use crate::sdk::Sdk;

/// The queues of a broker, by the names that Celery gives them.
pub(crate) struct Directory {
    pub options: Arc<Options>,
    sdk: Sdk,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "PascalCase", default)]
struct Urls {
    queue_url: Option<String>,
    queue_urls: Vec<String>,
}

impl Directory {
    pub async fn load(options: Arc<Options>) -> Result<Self, RequestError> {
        Ok(Directory { sdk: Sdk::load(options.clone()).await?, options })
    }

    /// Checks that there are credentials and that SQS responds. A refusal counts as a response, since a policy
    /// need not allow this request.
    pub async fn probe(&self) -> Result<(), RequestError> {
        let access = self.options.predefined.values().next().map(|queue| queue.access.clone());
        let sqs = self.sdk.service("sqs", &access.unwrap_or_default())?;
        sqs.credentials.current().await?;
        match sqs.call::<Urls>("ListQueues", &json!({"MaxResults": 1})).await {
            Err(error @ RequestError::Unavailable(_)) => Err(error),
            _ => Ok(()),
        }
    }

    /// An existing queue, or [`Error::NotFound`].
    pub async fn find(&self, queue: &str) -> Result<SqsQueue, Error> {
        let name = sqs_name(&self.options.prefix, queue);
        let found = match self.options.predefined.get(&name) {
            Some(queue) => self.queue(&name, queue.url.clone(), &queue.access),
            None if self.options.predefined.is_empty() => self.look_up(&name).await,
            None => Err(RequestError::Missing("it must be defined in predefined_queues".to_owned())),
        };
        found.map_err(|error| error.about(&self.options.display_url, &name))
    }

    /// A queue, which is created if it is missing and queues are not predefined.
    pub async fn find_or_create(&self, queue: &str) -> Result<SqsQueue, Error> {
        match self.find(queue).await {
            Err(Error::NotFound(_)) if self.options.predefined.is_empty() => {
                let name = sqs_name(&self.options.prefix, queue);
                self.create(&name).await.map_err(|error| error.about(&self.options.display_url, &name))
            }
            found => found,
        }
    }

    async fn look_up(&self, name: &str) -> Result<SqsQueue, RequestError> {
        match self.resolve(name, "GetQueueUrl", json!({"QueueName": name})).await {
            // A policy that was written for kombu may allow only this.
            Err(RequestError::Denied(_)) => {
                self.resolve(name, "ListQueues", json!({"QueueNamePrefix": name})).await
            }
            found => found,
        }
    }

    async fn create(&self, name: &str) -> Result<SqsQueue, RequestError> {
        let Options { visibility_timeout, attributes, tags, .. } = &*self.options;
        let mut attributes = attributes.clone();
        attributes.entry("VisibilityTimeout".to_owned()).or_insert(visibility_timeout.to_string());
        if is_fifo(name) {
            attributes.insert("FifoQueue".to_owned(), "true".to_owned());
        }
        let mut input = json!({"QueueName": name, "Attributes": attributes});
        if !tags.is_empty() {
            input["tags"] = json!(tags);
        }
        match self.resolve(name, "CreateQueue", input).await {
            // Another program may just have created it with other attributes.
            Err(error @ RequestError::Invalid(_)) => self.look_up(name).await.map_err(|_| error),
            created => created,
        }
    }

    /// Calls an action whose response has the URL of the queue.
    async fn resolve(&self, name: &str, action: &str, input: Value) -> Result<SqsQueue, RequestError> {
        let access = Access::default();
        let Urls { queue_url, queue_urls } = self.sdk.service("sqs", &access)?.call(action, &input).await?;
        let url =
            queue_url.or_else(|| queue_urls.into_iter().find(|url| url.rsplit('/').next() == Some(name)));
        self.queue(name, url.ok_or_else(|| RequestError::Missing("it does not exist".to_owned()))?, &access)
    }

    fn queue(&self, name: &str, url: String, access: &Access) -> Result<SqsQueue, RequestError> {
        let bucket = |name| self.sdk.service("s3", access).map(|s3| Bucket { name, s3 });
        Ok(SqsQueue {
            name: name.to_owned(),
            url,
            sqs: self.sdk.service("sqs", access)?,
            bucket: self.options.bucket.clone().map(bucket).transpose()?,
            options: self.options.clone(),
        })
    }
}

#[async_trait]
impl LeasedQueues for Directory {
    async fn open(&self, name: &str) -> Result<Arc<dyn LeasedQueue>, Error> {
        let queue = self.find(name).await?;
        // A predefined queue was not looked up, and its URL may be wrong.
        if !self.options.predefined.is_empty()
            && let Err(missing @ RequestError::Missing(_)) = queue.length().await
        {
            return Err(queue.error(missing));
        }
        Ok(Arc::new(Receiver::new(queue)))
    }
}
