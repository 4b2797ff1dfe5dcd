//! Repeats requests while SQS is unavailable, after the SDK has given up.

use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::backoff::random;
use tokio::time::{Instant, sleep};

use crate::error::RequestError;
use crate::queue::SqsQueue;

/// The longest outage that does not end the connection. If the queue's lease is shorter, that is the limit.
const OUTAGE: Duration = Duration::from_secs(60);

/// Repeats a request as long as leases may still be valid.
pub(super) async fn retry<T, F>(queue: &SqsQueue, request: impl Fn() -> F) -> Result<T, Error>
where
    F: Future<Output = Result<T, RequestError>>,
{
    let mut deadline = None;
    loop {
        match request().await {
            Err(RequestError::Unavailable(reason)) if deadline.is_none_or(|end| Instant::now() < end) => {
                if deadline.is_none() {
                    tracing::warn!("The queue {} is unavailable: {reason}. Trying again...", queue.name);
                    deadline = Some(Instant::now() + queue.lease.min(OUTAGE));
                }
                // At random, so that the workers of a cluster do not return in step.
                sleep(Duration::from_secs_f64(0.5 + random())).await;
            }
            outcome => return outcome.map_err(|error| queue.error(error)),
        }
    }
}
