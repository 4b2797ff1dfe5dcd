//! Finds out whether the holder of a unique key still counts.
//!
//! The store of limits learns of a task's end after the result store. A caller that has seen the result may call again
//! in between, and that call is no duplicate.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::worker::consumer::Consumer;

/// The holders that one answer of the store names.
pub(super) struct Holders<'a> {
    consumer: &'a Consumer,
    /// Deliveries wait meanwhile, so the result store is not asked any later.
    until: Instant,
    has_ended: HashMap<String, bool>,
}

impl<'a> Holders<'a> {
    pub(super) fn new(consumer: &'a Consumer, patience: Duration) -> Self {
        Holders { consumer, until: Instant::now() + patience, has_ended: HashMap::new() }
    }

    /// Whether a holder has ended, or is revoked. `None` if the result store has not answered in time.
    pub(super) async fn is_over(&mut self, task: &str, id: &str) -> Option<bool> {
        if !self.has_ended.contains_key(id)
            && Instant::now() < self.until
            && let Ok(has_ended) =
                timeout_at(self.until, self.consumer.pool.backend.has_ended(task, id)).await
        {
            self.has_ended.insert(id.to_owned(), has_ended);
        }
        if self.consumer.revokes.contains(id) { Some(true) } else { self.has_ended.get(id).copied() }
    }
}
