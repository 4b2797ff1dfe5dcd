//! Waits for the answers of the broker, each within a deadline.
//!
//! While a memory or disk alarm is on, RabbitMQ reads nothing more from a connection that has published. It reads the
//! rest when the alarm ends, so giving up would only repeat messages. The time for an answer therefore starts once the
//! broker has read the request. A broker that is frozen reads nothing either, but its missing heartbeats end the
//! connection.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use celeriac_broker::Error;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::{sleep, timeout};

use crate::client::{Channel, Client, Notice};

/// How long an answer may take before the broker is asked whether it reads the connection.
pub(crate) const GRACE: Duration = Duration::from_secs(5);
/// How long an answer may take after that, once the broker has read the request.
pub(crate) const PATIENCE: Duration = Duration::from_secs(25);

/// A connection, as its channels use it.
#[derive(Clone)]
pub(crate) struct Link {
    client: Client,
    has_published: Arc<AtomicBool>,
}

impl Link {
    pub fn new(client: Client) -> Self {
        Link { client, has_published: Arc::default() }
    }

    /// Call this before the first message is published: an alarm can block the connection from then on.
    pub fn will_publish(&self) {
        self.has_published.store(true, Relaxed);
    }

    /// Fails once the connection has ended.
    pub fn ensure_open(&self) -> Result<(), Error> {
        self.client.ensure_open()
    }

    pub async fn open_channel(&self, report: impl Fn(Notice) + Send + 'static) -> Result<Channel, Error> {
        self.ask("channel.open", self.client.open_channel(report)).await
    }

    /// Waits for the answer to a request, whose name is `method`. After an error the channel must not be used: if the
    /// answer is lost, the next one would be taken for it.
    pub async fn ask<T>(
        &self,
        method: &str,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.ask_within(PATIENCE, method, request).await
    }

    /// Like [`ask`](Self::ask), for a request that may take another time.
    pub async fn ask_within<T>(
        &self,
        patience: Duration,
        method: &str,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            answer = request => answer,
            error = self.overdue(patience, method) => Err(error),
        }
    }

    /// Waits until the deadline of a request that was just sent, and returns its error.
    pub async fn overdue(&self, patience: Duration, method: &str) -> Error {
        let waiting = async {
            sleep(GRACE).await;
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
        self.client.terms().heartbeat
    }

    /// Waits until the broker has opened a channel, or the connection has failed.
    pub async fn round_trip(&self) {
        let mut questions = FuturesUnordered::new();
        // The answer may get lost as well. The pauses grow, since each question takes a channel while an alarm lasts.
        let mut pause = GRACE;
        loop {
            questions.push(self.client.open_channel(drop));
            if timeout(pause, questions.next()).await.is_ok() {
                return;
            }
            pause *= 2;
        }
    }

    /// Waits until the connection has ended, and returns the reason.
    pub async fn ended(&self) -> Error {
        self.client.ended().await
    }
}

/// The queue was consumed a moment ago. Whatever is wrong with it now, the caller has to connect again.
pub(crate) fn as_loss(error: Error) -> Error {
    if matches!(error, Error::Lost(_)) { error } else { Error::Lost(error.to_string()) }
}
