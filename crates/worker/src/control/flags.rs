//! Stores a client's revoke as rows in PostgreSQL. That broker then marks each revoked task as it delivers it, so that
//! even a worker which has missed the command discards the task. `python/celeriac/postgres` does the same.

use std::time::Duration;

use celeriac_broker::revocation::{Stamp, is_storable};
use celeriac_broker::{Error, PublisherConnection};
use celeriac_protocol::control::Request;

use super::request::is_broadcast;
use super::revoke::{ids, valid_stamps};
use crate::request::revokes::{Rows, items};

/// The rows that a command leaves in the broker of the tasks.
pub struct RevokeRows<'a> {
    publisher: &'a PublisherConnection,
    ids: Vec<String>,
    stamps: Vec<Stamp>,
}

impl<'a> RevokeRows<'a> {
    /// The rows for a command. `None` if the broker stores none, or the command is no revoke. Also `None` for a revoke
    /// that is addressed to some workers, because a row affects all.
    pub fn of(publisher: &'a PublisherConnection, request: &Request) -> Option<Self> {
        let (ids, stamps) = targets(request);
        let has_rows = is_broadcast(request)
            && publisher.transport().quirks().flags_revoked
            && ids.len() + stamps.len() > 0;
        has_rows.then_some(RevokeRows { publisher, ids, stamps })
    }

    /// Writes the rows. Call it before the command is broadcast: each task is then either delivered with the mark, or
    /// is already at its worker when the command arrives.
    pub async fn store(&self, lifetime: Duration) -> Result<(), Error> {
        if !self.stamps.iter().all(|(_, stamp)| is_storable(stamp)) {
            tracing::warn!(
                "Only running workers get a part of this revoke: the broker stores only integers and texts"
            );
        }
        let write = || Rows::write(self.publisher, &self.ids, &self.stamps, lifetime);
        match write().await {
            // The connection may turn out to be lost if it was idle.
            Err(Error::Lost(_)) => write().await,
            stored => stored,
        }
    }
}

/// The task ids and the stamped headers that a command revokes. Invalid arguments revoke nothing.
fn targets(request: &Request) -> (Vec<String>, Vec<Stamp>) {
    let argument = |name| request.arguments.get(name).cloned().unwrap_or_default();
    match &*request.method {
        "revoke" | "terminate" => (ids(argument("task_id")).unwrap_or_default(), Vec::new()),
        "revoke_by_stamped_headers" => {
            let headers = valid_stamps(argument("headers")).unwrap_or_default();
            let stamps = headers.iter().flat_map(|(header, stamps)| {
                items(stamps).iter().map(move |one| (header.to_string(), one.clone()))
            });
            (Vec::new(), stamps.collect())
        }
        _ => Default::default(),
    }
}
