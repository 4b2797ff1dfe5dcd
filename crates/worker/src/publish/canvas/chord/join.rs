//! Puts the results of a chord's header together.

use std::collections::HashMap;
use std::time::Duration;

use celeriac_protocol::result::Exception;
use celeriac_protocol::revoked::WORKFLOW_REVOKED;
use celeriac_protocol::{TaskMeta, Value};
use celeriac_results::{ChordHeader, ResultStore, Saved};
use futures_util::future::try_join_all;

use crate::publish::canvas::budget::within_budget;

/// Why a body is not called.
pub(super) struct Reason {
    pub(super) text: String,
    /// The error of the part that failed.
    pub(super) cause: Option<Exception>,
}

impl From<String> for Reason {
    fn from(text: String) -> Self {
        Reason { text, cause: None }
    }
}

/// Whether a part has got this error because its whole workflow is revoked.
pub(super) fn is_of_revoked_workflow(error: &Exception) -> bool {
    error.kind == "TaskRevokedError" && error.text() == WORKFLOW_REVOKED
}

/// The results of a header, nested like its groups, or the reason why there are none. Results that the header lacks are
/// awaited for `timeout`.
pub(super) async fn join(
    header: ChordHeader,
    store: &dyn ResultStore,
    timeout: Duration,
) -> Result<Value, Reason> {
    let ChordHeader { parts, saved } = header;
    if let Some(cause) = parts.iter().filter_map(TaskMeta::exception).find(is_of_revoked_workflow) {
        return Err(Reason { text: cause.text(), cause: Some(cause) });
    }
    // `saved` is the nested structure of the header's result ids. Without it, the header is a flat list of its parts.
    let Some(saved) = saved else {
        let result = |part: TaskMeta| match part.exception() {
            Some(exception) => {
                let text = format!("Dependency {} raised {}", part.id, exception.repr());
                Err(Reason { text, cause: Some(exception) })
            }
            None => Ok(part.result),
        };
        return parts.into_iter().map(result).collect::<Result<Vec<_>, _>>().map(Value::List);
    };
    let mut parts: HashMap<_, _> = parts.into_iter().map(|part| (part.id.clone(), part)).collect();
    let absent = Saved::ids(&saved).into_iter().filter(|id| !parts.contains_key(*id));
    let absent: Vec<_> = absent.map(str::to_owned).collect();
    if !absent.is_empty() {
        // The structure may name tasks that `parts` lacks, such as one whose result `unlock.rs` could not read. Their
        // results come from the store. `within_budget` yields once tokio's budget of operations per poll is spent.
        let wait = try_join_all(absent.iter().map(|id| within_budget(store.wait(id))));
        let found = tokio::time::timeout(timeout, wait).await;
        let found = found.map_err(|_| "Join error: TimeoutError('The operation timed out.')".to_owned())?;
        let found = found.map_err(|error| format!("Join error: {error}"))?;
        parts.extend(found.into_iter().map(|meta| (meta.id.clone(), meta)));
    }
    nested(&saved, &parts)
}

/// The results of a saved header.
fn nested(saved: &Value, parts: &HashMap<String, TaskMeta>) -> Result<Value, Reason> {
    let part = match Saved::read(saved) {
        Some(Saved::Group(members)) => {
            let members = members.iter().map(|member| nested(member, parts));
            return members.collect::<Result<Vec<_>, _>>().map(Value::List);
        }
        Some(Saved::Result(id)) => parts.get(id),
        None => None,
    };
    let part =
        part.ok_or_else(|| "Join error: the saved header of the chord is not a valid result".to_owned())?;
    match part.exception() {
        Some(exception) => Err(format!("Join error: {}", exception.repr()).into()),
        None => Ok(part.result.clone()),
    }
}
