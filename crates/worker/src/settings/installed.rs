//! Facts about a Python app and its installed Celery that change the worker's behaviour.

use std::collections::{HashMap, HashSet};

/// A Rust program has the default of these facts.
#[derive(Debug, Clone, Default)]
pub struct InstalledCelery {
    /// Whether the worker runs a Python app.
    pub exists: bool,
    /// Whether its Celery is 5.7 or newer.
    pub is_5_7: bool,
    /// Whether its kombu is older than 5.7.
    pub has_old_kombu: bool,
    /// Whether `task_publish_retry_policy` has no limit.
    pub retries_forever: bool,
    /// The names of the queues that are a `kombu.common.Broadcast`.
    pub broadcasts: HashSet<String>,
    /// The names of queues, by their aliases.
    pub aliases: HashMap<String, String>,
}

impl InstalledCelery {
    /// Whether delayed delivery leaves this queue out.
    pub(crate) fn is_never_delayed(&self, queue: &str) -> bool {
        self.is_5_7 && self.broadcasts.contains(queue)
    }

    /// The queue that `cancel_consumer` means by this name.
    pub(crate) fn queue_to_cancel(&self, name: &str) -> String {
        self.aliases.get(name).filter(|_| self.is_5_7).map_or(name, String::as_str).to_owned()
    }
}
