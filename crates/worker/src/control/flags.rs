//! What a client does for a revoke on a broker that flags revoked tasks. `python/celeriac/postgres` does the same.

use std::time::Duration;

use celeriac_broker::revocation::{id_key, stamp_keys};
use celeriac_broker::{Error, PublisherConnection};
use celeriac_protocol::control::Request;

use super::revoke::{ids, valid_stamps};
use crate::request::revokes::{Rows, items};

/// The rows that a command leaves in the broker of the tasks.
pub struct RevokeRows<'a> {
    publisher: &'a PublisherConnection,
    keys: Vec<Option<String>>,
}

impl<'a> RevokeRows<'a> {
    /// `None` unless the command revokes for all workers, as a row does, and the broker flags revoked tasks.
    pub fn of(publisher: &'a PublisherConnection, request: &Request) -> Option<Self> {
        let is_for_all = request.destination.is_none() && request.pattern.is_none();
        let keys = if is_for_all && publisher.transport().quirks().flags_revoked {
            keys(request)
        } else {
            Vec::new()
        };
        (!keys.is_empty()).then_some(RevokeRows { publisher, keys })
    }

    /// Call it before the broadcast. A worker then gets the flag, or has the task when it hears the command.
    ///
    /// # Errors
    /// When the broker fails.
    pub async fn store(&self, lifetime: Duration) -> Result<(), Error> {
        let keys: Vec<_> = self.keys.iter().flatten().cloned().collect();
        if keys.len() < self.keys.len() {
            tracing::warn!(
                "Only running workers get a part of this revoke: the broker stores only integers, and texts of up to 1000 bytes"
            );
        }
        match Rows::write(self.publisher, &keys, lifetime).await {
            // The connection may turn out to be lost if it was idle.
            Err(Error::Lost(_)) => Rows::write(self.publisher, &keys, lifetime).await,
            stored => stored,
        }
    }
}

/// `None` stands for an id or a stamp that no row can hold. Arguments that workers refuse have no keys.
fn keys(request: &Request) -> Vec<Option<String>> {
    let argument = |name| request.arguments.get(name).cloned().unwrap_or_default();
    match &*request.method {
        "revoke" | "terminate" => ids(argument("task_id")).iter().flatten().map(|id| id_key(id)).collect(),
        "revoke_by_stamped_headers" => {
            let headers = valid_stamps(argument("headers")).unwrap_or_default();
            let stamps = headers
                .iter()
                .flat_map(|(header, stamps)| items(stamps).iter().map(move |one| (header, one)));
            stamps.map(|(header, stamp)| stamp_keys(header, stamp).pop()).collect()
        }
        _ => Vec::new(),
    }
}
