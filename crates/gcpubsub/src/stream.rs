//! One streaming pull. It serves one [`Demand`], a consumer's request for a number of messages, and ends once that many
//! have arrived or the consumer withdraws the request.

use std::error::Error;
use std::pin::pin;
use std::time::Duration;

use celeriac_broker::leased::Demand;
use futures_util::{StreamExt, stream};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{sleep, timeout};
use tonic::Status;

use crate::api::{PullResponse, ReceivedMessage, StreamingPullRequest};
use crate::client::Client;

/// The longest life of a stream. It is short because only a new stream can ask for another number of messages, and
/// because the emulator serves the stream of a dead client until its deadline.
const LIFETIME: Duration = Duration::from_secs(60);
/// The lease of a new message until the caller first extends it, as in Google's Python client. A message that is
/// lost on its way returns after this time.
const FIRST_LEASE: Duration = Duration::from_secs(60);
/// How long the service may take to end a stream.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// Sends the arriving messages to `messages`. Succeeds only if this side closes the stream and the service confirms.
pub(crate) async fn read(
    client: &Client,
    subscription: &str,
    lease: Duration,
    demand: &Demand,
    messages: mpsc::UnboundedSender<ReceivedMessage>,
) -> Result<(), Status> {
    let first = StreamingPullRequest {
        subscription: subscription.to_owned(),
        stream_ack_deadline_seconds: FIRST_LEASE.min(lease).as_secs() as i32,
        max_outstanding_messages: demand.count() as i64,
    };
    // The stream of requests stays open after `first`, until `open` is dropped.
    let (open, closed) = oneshot::channel::<()>();
    let requests = stream::iter([first]).chain(stream::pending().take_until(closed));
    let (satisfied, lifetime) = (Notify::new(), LIFETIME.min(lease));
    let mut reading = pin!(async {
        let (mut responses, mut count) =
            (client.stream(subscription, requests, lifetime + DRAIN_TIMEOUT).await?, 0);
        while let Some(PullResponse { received_messages }) = responses.message().await? {
            count += received_messages.len();
            if count >= demand.count() {
                satisfied.notify_one();
            }
            for message in received_messages {
                let _ = messages.send(message);
            }
        }
        Ok::<(), Status>(())
    });
    tokio::select! {
        outcome = &mut reading => return outcome.and(Err(Status::unavailable("Pub/Sub closed the stream"))),
        () = satisfied.notified() => {}
        () = demand.withdrawn() => {}
        () = sleep(lifetime) => {}
    }
    // Closes only the sending half, and reads on. Cancelling would hide the messages in flight until their deadline.
    drop(open);
    match timeout(DRAIN_TIMEOUT, reading).await {
        // Any status from the service confirms the end. One with a source comes from tonic, for a broken connection.
        Ok(Err(status)) if status.source().is_some() => Err(status),
        Ok(_) => Ok(()),
        Err(_) => Err(Status::deadline_exceeded("Pub/Sub did not close the stream in time")),
    }
}
