//! Revokes as rows, on a broker that [flags revoked tasks](crate::description::Quirks::flags_revoked).

use celeriac_protocol::revoked::WORKFLOW_STAMP;
use celeriac_protocol::{Map, Value};

/// The header that the broker adds when it delivers a revoked task to a worker.
pub const REVOKED_HEADER: &str = "celeriac_revoked";

/// The id of a task's workflow, if the broker has flagged the task because that is revoked.
pub fn revoked_workflow(headers: &Map) -> Option<&str> {
    headers.get(REVOKED_HEADER).filter(|flag| flag.as_str() == Some("workflow"))?;
    headers.get("stamps")?.as_map()?.get(WORKFLOW_STAMP)?.as_str()
}

/// A header, and one of its stamps.
pub type Stamp = (String, Value);

/// Whether a row can hold this stamp.
pub fn is_storable(stamp: &Value) -> bool {
    matches!(stamp, Value::String(_) | Value::Int(_))
}
