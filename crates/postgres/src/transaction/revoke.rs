//! A revoke in a caller's transaction, as the write that `sql/broker/revokes.sql` describes.

use std::time::Duration;

use celeriac_broker::commit::Batch;
use celeriac_broker::ledger::{Leave, Note};
use celeriac_broker::{Address, Error};
use celeriac_protocol::Message;
use serde_json::json;

use crate::row::{self, Outgoing};

/// The write that revokes an id. After the commit, the server leaves the note at its ledger, and sends the request to all
/// workers.
///
/// # Errors
/// When the request does not fit a row.
pub fn revoke_write(
    id: &str,
    lifetime: Duration,
    (address, request): (&Address, Message),
    (ledger, note, when): (String, Note, Leave),
) -> Result<Batch, Error> {
    let request = row::batch([&Outgoing::new(address, request, /* order */ "")?])?;
    let facts = json!({
        "write": "revoke",
        "id": row::text(id),
        "lifetime": lifetime.as_secs_f64(),
        "ledger": ledger,
        "millis": note.time,
        "always": when == Leave::Always,
        "request": request.facts(),
        "envelope": note.text.len(),
        "body": request.bytes().len(),
    });
    let mut write = Batch::default();
    write.push(&facts.to_string(), note.text.as_bytes(), request.bytes());
    Ok(write)
}
