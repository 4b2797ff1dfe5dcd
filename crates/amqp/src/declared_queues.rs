//! What a connection remembers of its declarations, because it decides how a session may replace a queue's consumer.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use celeriac_broker::Queue;
use celeriac_broker::lock::lock;

/// The queues that this connection has declared, except auto-delete queues, and whether each has a single active consumer.
#[derive(Clone, Default)]
pub(crate) struct DeclaredQueues(Arc<Mutex<HashMap<String, bool>>>);

impl DeclaredQueues {
    pub(crate) fn has_single_consumer(&self, queue: &str) -> bool {
        lock(&self.0).get(queue) == Some(&true)
    }

    pub(crate) fn outlives_consumers(&self, queue: &str) -> bool {
        lock(&self.0).contains_key(queue)
    }

    /// A client may declare any number of queues, so only the first ordinary ones are remembered.
    pub(crate) fn add(&self, queue: &Queue) {
        let (mut queues, is_single) = (lock(&self.0), queue.has_single_active_consumer());
        if !queue.auto_delete && (is_single || queues.len() < 10_000) {
            queues.insert(queue.name.clone(), is_single);
        }
    }
}
