//! Stores revoked tasks as revoked in the result store, in the background: the store may be unavailable.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use tokio::sync::Semaphore;

use crate::base::log_target;

/// The most ids that wait to be stored as revoked. Further ones are not stored, but do not run either.
const CAPACITY: usize = 50_000;
/// The number of ids that are stored concurrently.
const CONCURRENCY: usize = 64;

/// The revoked tasks that wait for the result store.
pub(crate) struct RevokedResults(Arc<Semaphore>);

impl Default for RevokedResults {
    fn default() -> Self {
        RevokedResults(Arc::new(Semaphore::new(CAPACITY)))
    }
}

impl RevokedResults {
    /// Waits until all of them are stored.
    pub(crate) async fn settled(&self) {
        // This cannot fail: the semaphore is never closed.
        let _ = self.0.acquire_many(u32::try_from(CAPACITY).unwrap_or(u32::MAX)).await;
    }

    /// Stores tasks as revoked in the background; `store` stores one id.
    pub(crate) fn store<F>(&self, ids: Vec<String>, store: impl Fn(String) -> F + Send + Sync + 'static)
    where
        F: Future<Output = Result<(), String>> + Send,
    {
        let count = u32::try_from(ids.len()).unwrap_or(u32::MAX);
        let Ok(slots) = self.0.clone().try_acquire_many_owned(count) else {
            return tracing::warn!(
                target: log_target::REVOKED_RESULTS,
                "Failed to mark {count} tasks as revoked in backend: too many writes are pending"
            );
        };
        tokio::spawn(async move {
            let store = &store;
            let storing = stream::iter(ids).for_each_concurrent(CONCURRENCY, |id| async move {
                if let Err(error) = store(id.clone()).await {
                    tracing::warn!(target: log_target::REVOKED_RESULTS, "Failed to mark task {} as revoked in backend: {error}", cut(&id));
                }
            });
            storing.await;
            drop(slots);
        });
    }
}

/// At most the first 1,024 characters of an id: clients choose it.
fn cut(id: &str) -> &str {
    id.char_indices().nth(1024).map_or(id, |(end, _)| &id[..end])
}
