//! Waits for the answers of the broker, each within a deadline.
//!
//! A broker that is blocked or frozen still reads what was sent once it resumes, so giving up and sending again would
//! only duplicate messages. A request therefore fails only once the broker has answered a later one. Only the socket
//! and the heartbeats decide that the connection is dead.
//!
//! A request without an answer fails after three steps: [`REQUEST_TIMEOUT`] passes, the broker answers a ping, and at least
//! [`GRACE`] passes.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_broker::{ConnectionState, Error};
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, sleep, timeout};

use crate::client::{ALARM_ADVICE, Channel, Client, Notice, Terms};
use crate::wire::method;

/// The least wait for an answer after the broker has answered a ping. It is also the first pause between pings.
pub(crate) const GRACE: Duration = Duration::from_secs(5);
/// How long an answer may take before the broker is pinged.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);

/// A connection, as its channels use it.
#[derive(Clone)]
pub(crate) struct Link {
    client: Client,
    /// An idle channel that is kept for reuse. Opening and closing one costs the broker as much as several requests.
    spare: Arc<Mutex<Option<Channel>>>,
}

impl Link {
    pub(crate) fn new(client: Client) -> Self {
        Link { client, spare: Arc::default() }
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.client.state() == ConnectionState::Blocked
    }

    /// Returns an error once [`GRACE`] has passed and the broker blocks publishers. Callers race it against a request.
    pub(crate) async fn blocked(&self) -> Error {
        sleep(GRACE).await;
        self.client.blocked().await;
        Error::NotAccepted(format!("it blocks publishing. {ALARM_ADVICE}"))
    }

    pub(crate) fn ensure_open(&self) -> Result<(), Error> {
        self.client.ensure_open()
    }

    pub(crate) async fn open_channel(
        &self,
        report: impl Fn(Notice) + Send + 'static,
    ) -> Result<Channel, Error> {
        self.ask("channel.open", self.client.open_channel(report)).await
    }

    pub(crate) fn take_spare(&self) -> Option<Channel> {
        lock(&self.spare).take().filter(Channel::is_open)
    }

    /// Keeps a channel whose requests have all been answered. The one that was kept before closes.
    pub(crate) fn keep_spare(&self, channel: Channel) {
        let previous = lock(&self.spare).replace(channel);
        drop(previous);
    }

    /// Waits for the answer to a request, whose name is `method`. After an error the channel must not be used: if the
    /// answer is lost, the next one would be taken for it.
    pub(crate) async fn ask<T>(
        &self,
        method: &str,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        self.ask_within(REQUEST_TIMEOUT, method, request).await
    }

    /// Like [`ask`](Self::ask), with `limit` in place of [`REQUEST_TIMEOUT`].
    pub(crate) async fn ask_within<T>(
        &self,
        limit: Duration,
        method: &str,
        request: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            answer = request => answer,
            error = self.overdue(limit, method) => Err(error),
        }
    }

    /// Waits until the deadline of a request that was just sent, and returns its error.
    pub(crate) async fn overdue(&self, limit: Duration, method: &str) -> Error {
        let waiting = async {
            sleep(limit).await;
            let asked = Instant::now();
            self.round_trip().await;
            // A broker that has just resumed has work to catch up on. The longer the ping took, the more time it gets.
            sleep(asked.elapsed().clamp(GRACE, REQUEST_TIMEOUT)).await;
        };
        tokio::select! {
            error = self.ended() => error,
            () = waiting => Error::Lost(format!("the broker has not answered {method} for {:?}", GRACE + limit)),
        }
    }

    pub(crate) fn terms(&self) -> &Terms {
        self.client.terms()
    }

    /// Waits until the broker has read all that was sent so far, or the connection has failed.
    pub(crate) async fn round_trip(&self) {
        let mut questions = FuturesUnordered::new();
        // A ping or its answer may get lost as well, so it is repeated. The pauses grow, since each unanswered ping
        // occupies a channel for as long as a memory or disk alarm blocks the connection.
        let mut pause = GRACE;
        loop {
            questions.push(self.ping());
            if timeout(pause, questions.next()).await.is_ok() {
                return;
            }
            pause *= 2;
        }
    }

    /// Sends the cheapest request that has an answer, since all workers ping when the broker is slow. That is
    /// `basic.qos` on the idle channel, or else the opening of one.
    async fn ping(&self) -> Result<(), Error> {
        let channel = match self.take_spare() {
            Some(channel) => channel.call(method::qos(0)).await.map(|_| channel)?,
            None => self.client.open_channel(drop).await?,
        };
        self.keep_spare(channel);
        Ok(())
    }

    pub(crate) async fn ended(&self) -> Error {
        self.client.ended().await
    }
}

/// Turns any error about a consumed queue into [`Error::Lost`]. Whatever is wrong with it now, the caller has to connect again.
pub(crate) fn as_loss(error: Error) -> Error {
    if matches!(error, Error::Lost(_)) { error } else { Error::Lost(error.to_string()) }
}
