//! Waits for the answers of the broker, each within a deadline.
//!
//! While a memory or disk alarm is on, RabbitMQ reads nothing more from a connection that has published. It reads the
//! rest when the alarm ends, so giving up would only repeat messages. The time for an answer therefore starts once the
//! broker has read the request. A broker that is frozen reads nothing either, but its missing heartbeats end the
//! connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use amqprs::callbacks::ChannelCallback;
use amqprs::channel::Channel;
use amqprs::connection::Connection as Client;
use celeriac_broker::Error;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::close_reason::CloseReason;
use crate::io;

/// How long an answer may take before the broker is asked whether it reads the connection.
pub(crate) const GRACE: Duration = Duration::from_secs(5);
/// How long an answer may take after that, once the broker has read the request.
pub(crate) const PATIENCE: Duration = Duration::from_secs(25);

/// What the client library returns.
pub(crate) type Answer<T> = Result<T, amqprs::error::Error>;

/// A connection, as its channels use it.
#[derive(Clone)]
pub(crate) struct Link {
    client: Client,
    /// Why the broker has closed the connection, or the channel of this link.
    pub reason: CloseReason,
    /// Why the connection has ended; `None` while it is open.
    ended: watch::Receiver<Option<Error>>,
    has_published: Arc<AtomicBool>,
}

impl Link {
    pub fn new(client: Client, reason: CloseReason, ended: watch::Receiver<Option<Error>>) -> Self {
        Link { client, reason, ended, has_published: Arc::default() }
    }

    /// The link of a new channel.
    pub fn of_channel(&self) -> Self {
        Link { reason: self.reason.of_channel(), ..self.clone() }
    }

    /// Call this before the first message is published: an alarm can block the connection from then on.
    pub fn will_publish(&self) {
        self.has_published.store(true, Relaxed);
    }

    /// Fails once the connection has ended.
    pub fn ensure_open(&self) -> Result<(), Error> {
        self.ended.borrow().clone().map_or(Ok(()), Err)
    }

    /// The client library knows of the end a moment before [`ended`](Self::ended) does.
    pub fn is_open(&self) -> bool {
        self.client.is_open()
    }

    /// Opens a channel. This has to run on the I/O thread.
    pub async fn open_channel(
        &self,
        callbacks: impl ChannelCallback + Send + 'static,
    ) -> Result<Channel, Error> {
        self.ensure_open()?;
        let channel = self.ask("channel.open", self.client.open_channel(None)).await?;
        channel.register_callback(callbacks).await.map_err(|error| self.reason.or(error))?;
        Ok(channel)
    }

    /// Waits for the answer to a request, whose name is `method`. After an error the channel must not be used: a late
    /// answer would be taken for that of the next request.
    pub async fn ask<T>(&self, method: &str, request: impl Future<Output = Answer<T>>) -> Result<T, Error> {
        self.ask_within(PATIENCE, method, request).await
    }

    /// Like [`ask`](Self::ask), for a request that may take another time.
    pub async fn ask_within<T>(
        &self,
        patience: Duration,
        method: &str,
        request: impl Future<Output = Answer<T>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            answer = request => answer.map_err(|error| self.reason.or(error)),
            error = self.overdue(patience, method) => Err(error),
        }
    }

    /// Waits until the deadline of a request that was just sent, and returns its error.
    pub async fn overdue(&self, patience: Duration, method: &str) -> Error {
        // Not even the end of the connection cuts this short: the client library panics if a request is dropped
        // before it is sent.
        sleep(GRACE).await;
        let waiting = async {
            self.until_read().await;
            sleep(patience).await;
        };
        tokio::select! {
            error = self.ended() => error,
            () = waiting => Error::Lost(format!("the broker has not answered {method} for {:?}", GRACE + patience)),
        }
    }

    /// Waits until the broker has read all that was sent so far.
    pub async fn until_read(&self) {
        if self.has_published.load(Relaxed) {
            self.round_trip().await;
        }
    }

    /// The interval of heartbeats that both sides have agreed on.
    pub fn heartbeat(&self) -> Duration {
        Duration::from_secs(self.client.heartbeat().max(1).into())
    }

    /// Waits until the broker has opened a channel, or the connection has failed.
    pub async fn round_trip(&self) {
        let (answer, mut answers) = mpsc::channel(1);
        // The answer may get lost as well. The pauses grow, since each question takes a channel while an alarm lasts.
        let mut pause = GRACE;
        loop {
            let (client, answer) = (self.client.clone(), answer.clone());
            // The client library ends the connection when nobody waits for this answer.
            io::spawn(async move {
                drop(client.open_channel(None).await);
                let _ = answer.try_send(());
            });
            if timeout(pause, answers.recv()).await.is_ok() {
                return;
            }
            pause *= 2;
        }
    }

    /// Waits until the connection has ended, and returns the reason.
    pub async fn ended(&self) -> Error {
        let mut ended = self.ended.clone();
        let known = ended.wait_for(Option::is_some).await.ok().and_then(|ended| ended.clone());
        known.unwrap_or_else(|| Error::Lost("the connection was closed".to_owned()))
    }
}
