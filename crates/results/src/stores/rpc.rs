//! Results as messages: the worker replies to a queue of the caller (`celery/backends/rpc.py`).
//!
//! ```text
//!  worker: store ── publisher ──▶ the caller's queue ──▶ ReplyConsumer ──▶ Replies ◀── fetch, wait: caller
//! ```

mod consumer;
mod error;
mod replies;

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use celeriac_broker::{Address, PublisherConnection};
use celeriac_protocol::result::Exception;
use celeriac_protocol::{Map, Message, TaskMeta};
use uuid::Uuid;

use self::consumer::{Consume, ReplyConsumer};
use self::error::{closed, unavailable};
use self::replies::Replies;
use crate::waiters::{Notice, Waiters};
use crate::{Error, ReplyTo, ResultStore, Settings, backoff};

/// Results as messages. Only the caller gets a result, and only while it consumes: the broker deletes its
/// queue with its connection, as in Celery.
///
/// A caller's store opens a connection to consume. To reply, a store uses the connection that it is given.
pub struct RpcStore {
    settings: Arc<Settings>,
    queue: String,
    publisher: Arc<PublisherConnection>,
    consumer: ReplyConsumer,
    replies: Arc<Replies>,
    waiters: Arc<Waiters>,
}

impl RpcStore {
    /// A store with its own reply queue. It connects when it is first used.
    pub fn new(publisher: Arc<PublisherConnection>, settings: Settings) -> Self {
        let settings = Arc::new(settings);
        let queue = Uuid::new_v4().to_string();
        let (replies, waiters) = (Arc::new(Replies::default()), Waiters::new());
        let consumer = ReplyConsumer::new(Consume {
            transport: Arc::clone(publisher.transport()),
            queue: queue.clone(),
            settings: Arc::clone(&settings),
            replies: Arc::clone(&replies),
            waiters: Arc::clone(&waiters),
            connection: Mutex::default(),
        });
        RpcStore { publisher, settings, queue, consumer, replies, waiters }
    }

    /// Sends a reply, and retries after a lost connection. It is not an error if the caller is gone.
    async fn reply(&self, meta: &TaskMeta, reply_to: &ReplyTo) -> Result<(), Error> {
        // As in Celery 5.7, a reply has all the fields that other stores keep for a result.
        let body = meta.encode(self.settings.serializer).map_err(|error| Error::encode(&meta.id, error))?;
        let correlation_id =
            if reply_to.correlation_id.is_empty() { &meta.id } else { &reply_to.correlation_id };
        let mut message = Message::transient(Map::new(), body);
        message.properties.correlation_id = Some(correlation_id.clone());
        if self.settings.persistent {
            // In AMQP, 2 means persistent.
            message.properties.delivery_mode = Some(2);
        }
        let address = Address::queue(reply_to.queue.as_str());
        let mut retry = 0;
        while let Err(error) = self.publisher.publish(&address, message.clone()).await {
            // A reply that can never be sent counts as one that cannot be encoded, so `store` sends the reason instead.
            if !error.is_recoverable() {
                return Err(Error::encode(&meta.id, error));
            }
            if retry >= backoff::WORKER_RETRIES {
                return Err(unavailable(error));
            }
            tokio::time::sleep(backoff::delay(retry)).await;
            retry += 1;
        }
        Ok(())
    }
}

#[async_trait]
impl ResultStore for RpcStore {
    fn name(&self) -> &'static str {
        "rpc"
    }

    async fn store(&self, meta: &TaskMeta, reply_to: Option<&ReplyTo>) -> Result<(), Error> {
        // Without a queue, the caller does not expect a reply.
        let Some(reply_to) = reply_to.filter(|reply_to| !reply_to.queue.is_empty()) else { return Ok(()) };
        let sent = self.reply(meta, reply_to).await;
        if let Err(Error::Encode { id, reason }) = &sent {
            // The caller gets the reason instead of the result.
            let exception = Exception::new("EncodeError", "kombu.exceptions", reason);
            self.reply(&TaskMeta::failure(id, exception, None), reply_to).await?;
        }
        sent
    }

    async fn expect(&self, id: &str) -> Result<(), Error> {
        self.replies.expect(id);
        self.consumer.ready().await
    }

    /// The latest reply. A task that was not [expected](Self::expect) here is pending.
    async fn fetch(&self, id: &str) -> Result<TaskMeta, Error> {
        self.replies.fetch(id).unwrap_or_else(|| Ok(TaskMeta::pending(id)))
    }

    async fn wait(&self, id: &str) -> Result<TaskMeta, Error> {
        self.expect(id).await?;
        self.waiters.watch(id).ready(self).await
    }

    async fn forget(&self, id: &str) -> Result<(), Error> {
        self.replies.forget(id);
        Ok(())
    }

    fn reply_to(&self) -> Option<String> {
        Some(self.queue.clone())
    }

    async fn close(&self) {
        self.consumer.stop().await;
        self.waiters.notify_all(&Notice::Failed(closed()));
    }
}
