//! Decides whether the message of a resumable task continues the *record*, the checkpoints stored under its id, or is a
//! new call with the same id.
//!
//! A call that is killed, revoked or purged cannot remove its checkpoints. So it is the next call that has to ignore them.

use std::sync::Arc;

use celeriac_protocol::{Map, TaskHeaders, Value};
use uuid::{Uuid, Version};

use super::record::{Record, call_of};

/// The header with the *token*: a random text for a call whose id may have been used before. Retries and handovers keep
/// it.
const TOKEN: &str = "celeriac_call";

/// Marks a call of a resumable task, whose id the caller has chosen, as a new one.
pub fn mark_new_call(headers: &mut Map) {
    headers.insert(TOKEN, Uuid::new_v4().to_string());
}

/// What a message says about earlier runs.
pub(crate) struct Past {
    pub handovers: u32,
    pub is_redelivered: bool,
    /// The id under which the call has failed, if an operator has sent it again.
    pub failed: Option<String>,
}

/// The message of a run. An *original* is neither a retry nor the copy of a handover.
pub(crate) struct RunMessage {
    pub headers: Arc<TaskHeaders>,
    pub past: Past,
    /// Whether its broker flags every redelivery, and never returns a message that was rejected without `requeue`.
    pub has_exact_deliveries: bool,
}

impl RunMessage {
    /// It is greater for each later message of a call.
    pub(super) fn number(&self) -> (u32, u32) {
        (self.headers.retries, self.past.handovers)
    }

    pub(super) fn is_original(&self) -> bool {
        self.number() == (0, 0) && self.past.failed.is_none()
    }

    /// Whether nothing shows an earlier run.
    pub(super) fn is_first(&self) -> bool {
        self.is_original() && !self.is_redelivered()
    }

    pub(super) fn is_redelivered(&self) -> bool {
        self.past.is_redelivered
    }

    pub(super) fn has_random_id(&self) -> bool {
        is_random(&self.headers.id)
    }

    pub(super) fn token(&self) -> Option<&str> {
        self.headers.other.get(TOKEN).and_then(Value::as_str).filter(|token| !token.is_empty())
    }

    /// An empty record. Its idempotency keys follow from the message where they can, so that they outlast the checkpoints.
    /// `call_of` hashes an id with the task's name and arguments. `key` is the base of the idempotency keys.
    pub(super) fn new_record(&self) -> Record {
        let first_id = self.past.failed.as_deref().unwrap_or(&self.headers.id);
        let unique = if is_random(first_id) { Some(first_id) } else { self.token() };
        let key = unique.map(|unique| call_of(unique, &self.headers));
        Record::new(&call_of(&self.headers.id, &self.headers), key, Some(self.sender().to_owned()))
    }

    /// Whether a record with the same id and arguments is from an earlier run of this call. `has_ended` says that the
    /// record's own call has ended.
    pub(super) fn continues(&self, record: &Record, has_ended: bool) -> bool {
        match (self.token(), &record.sender) {
            // The run that handed the task over has replaced any older record.
            _ if self.past.handovers > 0 => true,
            (Some(token), Some(sender)) => token == sender,
            // A retry continues its call.
            _ if !self.is_original() => true,
            (_, Some(sender)) if sender != self.sender() => false,
            // It is back from a dead-letter queue.
            _ if self.headers.other.get("x-death").is_some() && self.has_random_id() => true,
            _ if has_ended => false,
            // Some brokers do not flag a redelivery. There, a random id proves that this is the same call.
            _ => self.is_redelivered() || (self.has_random_id() && !self.has_exact_deliveries),
        }
    }

    /// The token, or else the name of the sending process. A sender that does not know the task adds no token.
    fn sender(&self) -> &str {
        self.token().or(self.headers.origin.as_deref()).unwrap_or_default()
    }
}

fn is_random(id: &str) -> bool {
    Uuid::try_parse(id).is_ok_and(|id| id.get_version() == Some(Version::Random))
}
