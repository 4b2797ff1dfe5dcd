//! kombu's names of topics and subscriptions, and the filter of a binding.

use crate::options::Options;

/// The attribute of a message that the filters of subscriptions compare.
pub(crate) const ROUTING_KEY: &str = "routing_key";
/// The attribute that names the one subscription a message is for. Others with the same filter discard it.
pub(crate) const ONLY_FOR: &str = "celeriac_subscription";

impl Options {
    pub(crate) fn topic_path(&self, exchange: &str) -> String {
        format!("projects/{}/topics/{exchange}", self.project)
    }

    pub(crate) fn subscription_path(&self, queue: &str) -> String {
        format!("projects/{}/subscriptions/{}", self.project, self.entity_name(queue))
    }

    /// The exchange for a queue without a binding: the queue's own name, as in Celery, if Pub/Sub allows that for a
    /// topic. Otherwise it is the name of the subscription.
    pub(crate) fn own_exchange(&self, queue: &str) -> String {
        let is_topic_id = queue.len() >= 3
            && queue.starts_with(|c: char| c.is_ascii_alphabetic())
            && !queue.starts_with("goog")
            && queue.chars().all(|c| c.is_ascii_alphanumeric() || "-_.~+%".contains(c));
        if is_topic_id { queue.to_owned() } else { self.entity_name(queue) }
    }

    /// The name of a queue's subscription: prefixed, with its punctuation replaced (kombu's `Channel.entity_name`).
    fn entity_name(&self, queue: &str) -> String {
        let prefix = if queue.starts_with(&self.queue_name_prefix) { "" } else { &self.queue_name_prefix };
        let replace = |c: char| match c {
            '.' | '-' => '-',
            _ if c.is_ascii_punctuation() => '_',
            _ => c,
        };
        prefix.chars().chain(queue.chars()).map(replace).collect()
    }
}

/// The filter that selects a routing key. `None` if the key has a quote or a backslash, which are filter syntax.
pub(crate) fn filter(routing_key: &str) -> Option<String> {
    is_literal(routing_key).then(|| format!("attributes.routing_key=\"{routing_key}\""))
}

/// The routing key in a [`filter`]. `None` for other filters.
pub(crate) fn filtered_key(filter: &str) -> Option<&str> {
    filter.strip_prefix("attributes.routing_key=\"")?.strip_suffix('"').filter(|key| is_literal(key))
}

fn is_literal(key: &str) -> bool {
    !key.contains(['"', '\\'])
}
