//! Reads Celery's events of an election, `worker-elect` and `worker-elect-ack`, for both kinds of gossip.

use celeriac_protocol::{Event, Value};

/// The most bytes of an election's id.
pub(crate) const MAX_ID: usize = 1024;

/// A field that Celery sends is absent or has another type.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{kind} from {hostname} has a missing or invalid {field}")]
pub struct InvalidField {
    kind: &'static str,
    hostname: String,
    field: &'static str,
}

/// Candidates in the order in which they win: by clock, then by name, which is `HOSTNAME.PID`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Candidacy {
    pub(crate) clock: u64,
    pub(crate) name: String,
}

/// The election and the candidate of a `worker-elect`. This refuses what Celery refuses, because all workers must see
/// the same candidates.
pub(crate) fn candidacy(event: &Event) -> Result<(&str, Candidacy), InvalidField> {
    let kind = "worker-elect";
    let invalid = |field| InvalidField { kind, hostname: event.hostname.clone(), field };
    let id = election_id(kind, event)?;
    let clock = event.clock.ok_or_else(|| invalid("clock"))?;
    let pid = event.pid.ok_or_else(|| invalid("pid"))?;
    for field in ["topic", "action", "cver"] {
        event.fields.get(field).ok_or_else(|| invalid(field))?;
    }
    Ok((id, Candidacy { clock, name: format!("{}.{pid}", event.hostname) }))
}

pub(crate) fn election_id<'a>(kind: &'static str, event: &'a Event) -> Result<&'a str, InvalidField> {
    let id = event.fields.get("id").and_then(Value::as_str).filter(|id| id.len() <= MAX_ID);
    id.ok_or_else(|| InvalidField { kind, hostname: event.hostname.clone(), field: "id" })
}
