//! Stores revoked tasks as revoked in the result store, in order and in the background: the store may be unavailable.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::backoff::Backoff;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

/// While so many ids wait, remote control takes no further command.
const CAPACITY: usize = 500_000;
/// The most ids that the store gets at once.
const BATCH: usize = 500;
/// The first and the longest pause after a batch of which nothing was stored.
const PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct RevokedResults(Arc<watch::Sender<Queue>>);

#[derive(Default)]
struct Queue {
    ids: VecDeque<String>,
    /// How many have been added so far, and how many are stored.
    added: usize,
    stored: usize,
}

impl RevokedResults {
    /// Queues these ids, and starts the one task that stores the queue, unless that runs.
    ///
    /// `store` gets a batch, and whether an outage of the result store has delayed it. It returns the ids that it has
    /// not stored.
    pub(crate) fn store<F>(&self, ids: Vec<String>, store: impl Fn(Vec<String>, bool) -> F + Send + 'static)
    where
        F: Future<Output = Vec<String>> + Send,
    {
        let (shared, mut has_work) = (self.0.clone(), false);
        shared.send_modify(|queue| {
            // Only a call that finds the queue idle does the storing. The task that any other call spawns ends at once.
            has_work = queue.added == queue.stored && !ids.is_empty();
            queue.added += ids.len();
            queue.ids.extend(ids);
        });
        tokio::spawn(async move {
            let (mut batch, mut is_late) = (Vec::new(), false);
            let mut pauses = Backoff::new(PAUSE, LONGEST_PAUSE);
            while has_work {
                if batch.is_empty() {
                    shared.send_modify(|queue| batch.extend(queue.ids.drain(..BATCH.min(queue.ids.len()))));
                }
                let count = batch.len();
                batch = store(batch, is_late).await;
                shared.send_modify(|queue| {
                    queue.stored += count.saturating_sub(batch.len());
                    has_work = queue.stored < queue.added;
                });
                if batch.len() >= count {
                    sleep(pauses.pause()).await;
                    is_late = true;
                } else {
                    pauses.reset();
                }
            }
        });
    }

    /// Waits until further ids may be added.
    pub(crate) async fn room(&self) {
        let _ = self.0.subscribe().wait_for(|queue| queue.ids.len() < CAPACITY).await;
    }

    /// Waits for those that were added so far, unless none is stored for `idle_timeout`. Returns how many are left.
    pub(crate) async fn settled(&self, idle_timeout: Duration) -> usize {
        let (mut queue, added) = (self.0.subscribe(), self.0.borrow().added);
        loop {
            let stored = queue.borrow().stored;
            if stored >= added
                || timeout(idle_timeout, queue.wait_for(|now| now.stored > stored)).await.is_err()
            {
                return added.saturating_sub(stored);
            }
        }
    }
}
