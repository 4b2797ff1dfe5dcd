//! Fetches large messages. Redis limits the size of answers on the connection's socket, because that also subscribes to
//! channels. So each is leased like any other, and then fetched over a socket of its own while the session goes on.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use celeriac_broker::Error;
use tokio::task::{JoinError, JoinSet};

use super::held::{ConsumedQueue, HeldDeliveries};
use super::opened::OpenedMessage;
use super::polling::Polling;
use crate::connection_state::ConnectionState;
use crate::leases::format::suffix;
use crate::leases::large;

/// Time before the second attempt to fetch a message. It doubles with each failure, up to the limit.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// How many messages that cannot be fetched are left out of the prefetch count. The limit keeps a session from
/// leasing a whole queue of them.
const MAX_EXEMPT: usize = 16;

/// The large messages that a session fetches now.
pub(super) struct LargeMessages {
    connection: Arc<ConnectionState>,
    attempts: JoinSet<Attempt>,
    /// How many of them do not count towards the prefetch limit.
    exempt: usize,
}

struct LargeMessage {
    tag: u64,
    /// The name of its lease in Redis.
    lease: String,
    queue: ConsumedQueue,
    size: i64,
    failures: u32,
    /// Whether it does not count towards the prefetch limit.
    is_exempt: bool,
}

/// The outcome of one attempt; `None` when the lease does not exist any more.
pub(super) struct Attempt {
    message: LargeMessage,
    outcome: Result<Option<OpenedMessage>, Error>,
}

/// A lease whose message was fetched, or does not exist any more.
pub(super) struct Fetched {
    pub tag: u64,
    pub queue: ConsumedQueue,
    pub message: Option<OpenedMessage>,
}

impl LargeMessages {
    pub(super) fn new(connection: Arc<ConnectionState>) -> Self {
        LargeMessages { connection, attempts: JoinSet::new(), exempt: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.attempts.is_empty()
    }

    /// Starts to fetch a leased message of `size` bytes.
    pub(super) fn start(&mut self, tag: u64, lease: String, queue: ConsumedQueue, size: i64) {
        self.fetch(LargeMessage { tag, lease, queue, size, failures: 0, is_exempt: false }, Duration::ZERO);
    }

    fn fetch(&mut self, message: LargeMessage, pause: Duration) {
        let connection = self.connection.clone();
        self.attempts.spawn(async move {
            tokio::time::sleep(pause).await;
            let fetched = async {
                let socket = large::open_socket(&connection.client, message.size, message.failures).await?;
                large::fetch(&socket, &message.lease).await
            };
            let lease = match fetched.await {
                Ok(lease) => lease,
                Err(error) => return Attempt { message, outcome: Err(error) },
            };
            // The socket is dropped by now. Yielding lets its task free a buffer that has a second copy of the message.
            tokio::task::yield_now().await;
            let queue = message.queue.name.clone();
            let open = move || Some(OpenedMessage::new(&queue, payload(lease?, &queue)?));
            // Parsing so much JSON takes a while, and this thread also sends the heartbeats.
            match tokio::task::spawn_blocking(open).await {
                Ok(opened) => Attempt { message, outcome: Ok(opened) },
                // The parser has panicked. This attempt never ends, so the message stays leased until the session does.
                Err(error) => {
                    let LargeMessage { queue, size, .. } = message;
                    tracing::error!("{}: a message of {size} bytes cannot be read: {error}", queue.name);
                    std::future::pending().await
                }
            }
        });
    }

    pub(super) async fn next(&mut self) -> Option<Result<Attempt, JoinError>> {
        self.attempts.join_next().await
    }

    /// Handles an ended attempt. A failed one is retried. Otherwise returns the message, if its lease is still held.
    pub(super) fn finish(
        &mut self,
        attempt: Result<Attempt, JoinError>,
        held: &mut HeldDeliveries,
        polling: &mut Polling,
    ) -> Option<Fetched> {
        let Attempt { message, outcome } = attempt.ok()?;
        match outcome {
            Ok(opened) => {
                let LargeMessage { tag, queue, is_exempt, .. } = message;
                if is_exempt {
                    self.exempt -= 1;
                    held.exempt(queue.name.clone(), -1);
                }
                held.mark_fetched(tag).then_some(Fetched { tag, queue, message: opened })
            }
            Err(error) => {
                self.retry(message, &error, held, polling);
                None
            }
        }
    }

    fn retry(
        &mut self,
        mut message: LargeMessage,
        error: &Error,
        held: &mut HeldDeliveries,
        polling: &mut Polling,
    ) {
        let pause = FIRST_PAUSE.saturating_mul(1 << message.failures.min(6)).min(MAX_PAUSE);
        tracing::error!(
            "{}: a message of {} bytes cannot be fetched, trying again in {} s: {error}",
            message.queue.name,
            message.size,
            pause.as_secs()
        );
        // The message leaves the prefetch count, and a fetch becomes due, so that it does not hold up other messages.
        if !message.is_exempt && self.exempt < MAX_EXEMPT {
            message.is_exempt = true;
            self.exempt += 1;
            held.exempt(message.queue.name.clone(), 1);
            polling.is_due = true;
        }
        message.failures += 1;
        self.fetch(message, pause);
    }
}

/// The message of a lease, which is `[message, "", queue]`.
fn payload(lease: Vec<u8>, queue: &str) -> Option<Bytes> {
    let end = lease.len().checked_sub(suffix(queue).len())?;
    (end > 0).then(|| Bytes::from(lease).slice(1..end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_has_its_message_unchanged() {
        let lease = |message: &str| format!(r#"[{message}, "", "q\"ü"]"#).into_bytes();
        assert_eq!(payload(lease(r#"{"a": "], "}"#), "q\"ü").unwrap(), r#"{"a": "], "}"#);
        assert_eq!(payload(lease(""), "q\"ü").unwrap(), "");
        assert_eq!(payload(b"[]".to_vec(), "q"), None);
    }
}
