//! Retries for tasks that must not be lost.

use std::time::Duration;

use crate::base::backoff::Backoff;
use crate::error::SendError;

/// Calls `send` until it succeeds: the callbacks of a task must not be lost because the broker is
/// unavailable. A cold shutdown cancels the task and this with it.
///
/// # Errors
/// When a retry does not help.
pub(crate) async fn retry_until_sent<F>(mut send: impl FnMut() -> F) -> Result<(), SendError>
where
    F: Future<Output = Result<(), SendError>>,
{
    let mut backoff = Backoff::new(Duration::from_millis(500), Duration::from_secs(10));
    loop {
        match send().await {
            Err(error) if error.is_recoverable() => {
                tracing::warn!("Cannot send a task, trying again: {error}");
                tokio::time::sleep(backoff.next()).await;
            }
            outcome => return outcome,
        }
    }
}
