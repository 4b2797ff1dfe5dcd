//! Finds and creates queues. A *lease* is a message's visibility timeout. `predefined` is kombu's `predefined_queues`.

use std::collections::HashMap;
use std::sync::atomic::AtomicU32;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use aws_sdk_sqs::types::QueueAttributeName::{FifoQueue, VisibilityTimeout};
use celeriac_broker::leased::{LeasedQueue, LeasedQueues};
use celeriac_broker::{Error, LeaseTerms};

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
    /// How the worker wants its leases handled. A program that only sends has no terms.
    terms: OnceLock<LeaseTerms>,
    /// The longest visibility timeout of the consumed queues, in seconds. Each receiver raises it when it opens.
    pub longest_timeout: Arc<AtomicU32>,
}

impl Directory {
    pub(crate) async fn load(options: Arc<Options>) -> Result<Self, RequestError> {
        let sdk = Sdk::load(options.clone()).await?;
        Ok(Directory { options, sdk, terms: OnceLock::new(), longest_timeout: Arc::default() })
    }

    pub(crate) fn set_terms(&self, terms: LeaseTerms) {
        // Each connection of a worker passes the same terms, so only the first call counts and warns.
        if self.terms.set(terms).is_ok() && self.options.lease.is_some() && !terms.renews {
            tracing::warn!(
                "The transport option lease_seconds turns renewed leases and the early return on."
            );
        }
    }

    /// The cap on leases. There is none unless the worker renews leases and lets its late tasks restart soon after its
    /// death. It is then twice `lost_after`, the silence after which a worker is dead, because as little as half of a
    /// lease may be left when the silence begins. It is at least 120 s, to outlast a stall of SQS.
    fn max_lease(&self) -> Duration {
        let early = self.terms.get().filter(|terms| terms.restarts_early && terms.renews);
        Duration::from_secs(
            early.map_or(u64::MAX, |terms| terms.lost_after.as_secs().saturating_mul(2).max(120)),
        )
    }

    /// Checks that there are credentials and that SQS responds. A refusal counts as a response, since a policy
    /// need not allow this request.
    pub(crate) async fn probe(&self) -> Result<(), RequestError> {
        let access = self.options.predefined.values().next().map(|queue| queue.access.clone());
        let access = access.unwrap_or_default();
        let sqs = self.sdk.sqs(&access)?;
        self.sdk.credentials(&access).current().await?;
        match sqs.list_queues().max_results(1).send().await.map_err(RequestError::from) {
            Err(error @ RequestError::Unavailable(_)) => Err(error),
            _ => Ok(()),
        }
    }

    /// An existing queue, or [`Error::NotFound`].
    pub(crate) async fn find(&self, queue: &str) -> Result<SqsQueue, Error> {
        let name = sqs_name(&self.options.prefix, queue);
        let found = match self.options.predefined.get(&name) {
            Some(queue) => self.queue(&name, Some(queue.url.clone()), &queue.access),
            None if self.options.predefined.is_empty() => self.look_up(&name).await,
            None => Err(RequestError::Missing("it must be defined in predefined_queues".to_owned())),
        };
        found.map_err(|error| error.about(&self.options.display_url, &name))
    }

    pub(crate) async fn find_or_create(&self, queue: &str) -> Result<SqsQueue, Error> {
        match self.find(queue).await {
            Err(Error::NotFound(_)) if self.options.predefined.is_empty() => {
                let name = sqs_name(&self.options.prefix, queue);
                self.create(&name).await.map_err(|error| error.about(&self.options.display_url, &name))
            }
            found => found,
        }
    }

    async fn look_up(&self, name: &str) -> Result<SqsQueue, RequestError> {
        let access = Access::default();
        let sqs = self.sdk.sqs(&access)?;
        // A policy that was written for kombu may allow only ListQueues. SQS then says that the queue does not exist.
        let refusal = match sqs.get_queue_url().queue_name(name).send().await.map_err(RequestError::from) {
            Err(error @ (RequestError::Denied(_) | RequestError::Missing(_))) => error,
            found => return self.queue(name, found?.queue_url, &access),
        };
        let urls = match sqs.list_queues().queue_name_prefix(name).send().await.map_err(RequestError::from) {
            Err(RequestError::Denied(_)) => return Err(refusal),
            listed => listed?.queue_urls.unwrap_or_default(),
        };
        let queue =
            self.queue(name, urls.into_iter().find(|url| url.rsplit('/').next() == Some(name)), &access)?;
        // A deleted queue may still be listed for a minute.
        match queue.length().await {
            Err(missing @ RequestError::Missing(_)) => Err(missing),
            _ => Ok(queue),
        }
    }

    async fn create(&self, name: &str) -> Result<SqsQueue, RequestError> {
        let Options { visibility_timeout, attributes, tags, .. } = &*self.options;
        let mut attributes: HashMap<_, _> =
            attributes.iter().map(|(name, value)| (name.as_str().into(), value.clone())).collect();
        attributes.entry(VisibilityTimeout).or_insert(visibility_timeout.to_string());
        if is_fifo(name) {
            attributes.insert(FifoQueue, "true".to_owned());
        }
        let access = Access::default();
        let request = self.sdk.sqs(&access)?.create_queue().queue_name(name).set_attributes(Some(attributes));
        let request = tags.iter().fold(request, |request, (key, value)| request.tags(key, value));
        match request.send().await.map_err(RequestError::from) {
            // Another program may just have created it with other attributes.
            Err(error @ RequestError::Invalid(_)) => self.look_up(name).await.map_err(|_| error),
            created => self.queue(name, created?.queue_url, &access),
        }
    }

    fn queue(&self, name: &str, url: Option<String>, access: &Access) -> Result<SqsQueue, RequestError> {
        let bucket = |name| self.sdk.s3(access).map(|s3| Bucket { name, s3 });
        Ok(SqsQueue {
            name: name.to_owned(),
            url: url.ok_or_else(|| RequestError::Missing("it does not exist".to_owned()))?,
            sqs: self.sdk.sqs(access)?,
            bucket: self.options.bucket.clone().map(bucket).transpose()?,
            options: self.options.clone(),
            lease: self.options.lease.unwrap_or(self.max_lease()),
            // An explicit `lease_seconds` turns renewal on, whatever the worker's terms say.
            renews: self.options.lease.is_some() || self.terms.get().is_none_or(|terms| terms.renews),
            longest_timeout: self.longest_timeout.clone(),
            keeps_rejected: self.terms.get().is_some_and(|terms| terms.keeps_rejected),
        })
    }
}

#[async_trait]
impl LeasedQueues for Directory {
    async fn open(&self, name: &str) -> Result<Arc<dyn LeasedQueue>, Error> {
        Ok(Arc::new(Receiver::open(self.find(name).await?).await?))
    }
}
