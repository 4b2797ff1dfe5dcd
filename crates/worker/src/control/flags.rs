//! What a client does for a revoke on a broker that flags revoked tasks. `python/celeriac/postgres` does the same.

use std::time::Duration;

use celeriac_broker::revocation::{id_key, stamp_keys};
use celeriac_broker::{Error, PublisherConnection};
use celeriac_protocol::control::Request;

use super::revoke::{ids, valid_stamps};

/// The rows that a command leaves in the broker of the tasks.
pub struct RevokeRows<'a> {
    publisher: &'a PublisherConnection,
    keys: Vec<String>,
}

impl<'a> RevokeRows<'a> {
    /// `None` unless the command revokes, and the broker flags revoked tasks.
    pub fn of(publisher: &'a PublisherConnection, request: &Request) -> Option<Self> {
        let keys = if publisher.transport().quirks().flags_revoked { keys(request) } else { Vec::new() };
        (!keys.is_empty()).then_some(RevokeRows { publisher, keys })
    }

    /// Call it before the broadcast. A worker then gets the flag, or has the task when it hears the command.
    ///
    /// # Errors
    /// When the broker fails.
    pub async fn store(&self, lifetime: Duration) -> Result<(), Error> {
        let attempt = || async {
            let connection = self.publisher.connection().await?;
            let stored = connection.revoke(&self.keys, lifetime).await;
            self.publisher.notice(&connection, &stored).await;
            stored
        };
        match attempt().await {
            // The connection may turn out to be lost if it was idle.
            Err(Error::Lost(_)) => attempt().await,
            stored => stored,
        }
    }
}

/// Arguments that workers refuse have no keys.
fn keys(request: &Request) -> Vec<String> {
    let argument = |name| request.arguments.get(name).cloned().unwrap_or_default();
    match &*request.method {
        // A worker that gets an id passes it on by mingle, but keeps a stamp to itself.
        "revoke" | "terminate" => {
            ids(argument("task_id")).iter().flatten().filter_map(|id| id_key(id)).collect()
        }
        "revoke_by_stamped_headers" if request.destination.is_none() && request.pattern.is_none() => {
            let headers = valid_stamps(argument("headers")).unwrap_or_default();
            headers.iter().flat_map(|(header, stamps)| stamp_keys(header, stamps)).collect()
        }
        _ => Vec::new(),
    }
}
