//! The settings that a producer uses, as `resolve.rs` makes them.

use celeriac_protocol::codec::{Compression, Serializer};

use crate::broker::topology::{EventSettings, Queues};

#[derive(Debug, Clone)]
pub struct ProducerSettings {
    /// The known queues, and the default one.
    pub queues: Queues,
    /// `task_serializer`.
    pub serializer: Serializer,
    /// `task_compression`.
    pub compression: Option<Compression>,
    /// The name of the sender, `gen123@host`.
    pub origin: String,
    /// `task_publish_retry_policy`'s `max_retries`: the most retries of a call that could not be sent.
    pub max_retries: u32,
    /// `task_default_priority`.
    pub priority: Option<u8>,
    /// Whether the broker drops every expired task, as with Celery. If not, a worker stores an awaited one as revoked.
    pub drops_expired: bool,
    /// Whether `celeriac_keep_revokes` is true, so that the producer stores each revoke in the broker.
    pub keeps_all_revokes: bool,
    /// The configuration of the events `task-sent`, if they are sent (`task_send_sent_event`).
    pub sent_events: Option<EventSettings>,
}
