//! Receives the replies for a caller from its own queue, and reconnects when the connection is lost.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_broker::{
    Connection, Error as BrokerError, Event, Prefetch, Queue, Subscription, Topology, Transport,
};
use celeriac_protocol::{EncodedBody, Message};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::error::{closed, unavailable};
use super::replies::Replies;
use crate::waiters::{Notice, Waiters};
use crate::{Error, Settings, backoff};

/// How long a lost connection of this store may keep its exclusive reply queue locked: RabbitMQ notices the loss after
/// two to three heartbeats of 60 s. If access is refused for longer, the user lacks the permission.
const MAX_LOCKED: Duration = Duration::from_mins(4);
/// RabbitMQ's longest `x-expires`, about 49 days.
const MAX_EXPIRES: Duration = Duration::from_millis(u32::MAX as u64);

/// Consumes replies, beginning with the first call that expects one.
pub(super) struct ReplyConsumer {
    consume: Arc<Consume>,
    task: Mutex<Task>,
}

enum Task {
    Idle,
    Running(JoinHandle<()>, watch::Receiver<Status>),
    Stopped,
}

#[derive(Clone)]
enum Status {
    Connecting,
    Ready,
    Failed(Error),
}

/// Everything that the task of a [`ReplyConsumer`] needs. It puts each reply into `replies`, and wakes the callers in
/// `waiters`, which then read it from there.
pub(super) struct Consume {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) queue: String,
    pub(super) settings: Arc<Settings>,
    pub(super) replies: Arc<Replies>,
    pub(super) waiters: Arc<Waiters>,
    pub(super) connection: Mutex<Option<Arc<dyn Connection>>>,
}

impl ReplyConsumer {
    pub(super) fn new(consume: Consume) -> Self {
        ReplyConsumer { consume: Arc::new(consume), task: Mutex::new(Task::Idle) }
    }

    /// Waits until the queue exists and is consumed. Calls that are sent afterwards miss no reply.
    pub(super) async fn ready(&self) -> Result<(), Error> {
        let mut status = self.start()?;
        let ended = |_| unavailable("its consumer ended");
        let status = status.wait_for(|status| !matches!(status, Status::Connecting)).await.map_err(ended)?;
        match &*status {
            Status::Failed(error) => Err(error.clone()),
            Status::Connecting | Status::Ready => Ok(()),
        }
    }

    fn start(&self) -> Result<watch::Receiver<Status>, Error> {
        let mut task = lock(&self.task);
        match &*task {
            Task::Running(handle, status) if !handle.is_finished() => return Ok(status.clone()),
            Task::Stopped => return Err(closed()),
            Task::Running(..) | Task::Idle => {}
        }
        let (sender, receiver) = watch::channel(Status::Connecting);
        let consume = Arc::clone(&self.consume);
        let handle = tokio::spawn(async move { consume.run(sender).await });
        *task = Task::Running(handle, receiver.clone());
        Ok(receiver)
    }

    pub(super) async fn stop(&self) {
        let task = std::mem::replace(&mut *lock(&self.task), Task::Stopped);
        if let Task::Running(handle, _) = task {
            handle.abort();
            let _ = handle.await;
        }
        self.consume.close().await;
    }
}

impl Drop for ReplyConsumer {
    fn drop(&mut self) {
        if let Task::Running(handle, _) = &*lock(&self.task) {
            handle.abort();
        }
    }
}

impl Consume {
    async fn run(&self, status: watch::Sender<Status>) {
        let (mut retry, mut lost_at) = (0, None);
        loop {
            let error = match self.consume_once(&status).await {
                Ok(lost) => {
                    (retry, lost_at) = (0, Some(Instant::now()));
                    lost
                }
                Err(error) => error,
            };
            self.close().await;
            // An exclusive queue is locked until the broker notices that the previous connection is lost.
            let is_locked = matches!(error, BrokerError::AccessRefused { .. })
                && lost_at.is_some_and(|lost_at| lost_at.elapsed() < MAX_LOCKED);
            if !is_locked && (retry >= backoff::MAX_RETRIES || !error.is_recoverable()) {
                tracing::error!("Replies cannot be consumed: {error}");
                self.waiters.notify_all(&Notice::Failed(unavailable(&error)));
                status.send_replace(Status::Failed(unavailable(error)));
                return;
            }
            status.send_replace(Status::Connecting);
            let delay = backoff::delay(retry);
            retry += 1;
            tracing::warn!("Lost the reply queue, trying again in {:.2}s: {error}", delay.as_secs_f64());
            tokio::time::sleep(delay).await;
        }
    }

    /// Connects, and consumes until the connection is lost. Returns `Ok` with the reason of the loss, or
    /// `Err` if it did not begin to consume.
    async fn consume_once(&self, status: &watch::Sender<Status>) -> Result<BrokerError, BrokerError> {
        let connection = self.transport.connect().await?;
        *lock(&self.connection) = Some(Arc::clone(&connection));
        connection.declare(&self.topology().exclusive_where_needed(&*connection)).await?;
        let (session, mut inbox) = connection.open_session(Prefetch::Unlimited).await?;
        let subscription = Subscription { no_ack: true, ..Subscription::new(self.queue.clone()) };
        session.subscribe(&subscription).await?;
        status.send_replace(Status::Ready);
        while let Some(event) = inbox.recv().await {
            match event {
                Event::Delivery(delivery) => self.receive(delivery.message),
                Event::Cancelled { queue } => return Ok(BrokerError::Lost(format!("queue {queue} is gone"))),
                Event::Lost(error) => return Ok(error),
            }
        }
        Ok(BrokerError::Lost("the session ended".to_owned()))
    }

    async fn close(&self) {
        let connection = lock(&self.connection).take();
        if let Some(connection) = connection {
            connection.close().await;
        }
    }

    /// The queue, with the same properties as in Celery (`RPCBackend.binding`).
    fn topology(&self) -> Topology {
        let expires = self.settings.expires().map(|expires| expires.min(MAX_EXPIRES));
        let queue = Queue { durable: false, auto_delete: true, expires, ..Queue::new(self.queue.clone()) };
        Topology { queues: vec![queue], ..Topology::default() }
    }

    fn receive(&self, message: Message) {
        let Message { headers, properties, body } = message;
        let Some(id) = properties.correlation_id else {
            tracing::debug!("A reply without correlation id was dropped");
            return;
        };
        if !self.replies.expects(&id) {
            tracing::debug!("A reply for {id}, which nobody expects, was dropped");
            return;
        }
        let bytes = body.len();
        let compression = headers.get("compression").and_then(|name| name.as_str()).map(str::to_owned);
        let body = EncodedBody {
            content_type: properties.content_type.unwrap_or_default(),
            content_encoding: properties.content_encoding.unwrap_or_default(),
            compression,
            data: body,
        };
        self.replies.receive(&id, self.settings.decode_body(&id, &body), bytes);
        self.waiters.notify(&id, Notice::Check);
    }
}
