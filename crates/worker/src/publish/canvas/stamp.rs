//! Marks the tasks of a workflow, so that a revoke of its id reaches them all.

use celeriac_protocol::revoked::WORKFLOW_STAMP;
use celeriac_protocol::{Signature, Value};

use super::signatures::{change_all, list, signatures};

/// Stamps all tasks and their callbacks as Celery does (`celery/canvas.py`, `stamp`). Errbacks get no stamp: a step that
/// fails after the revoke still needs them.
pub fn stamp_workflow(workflow: &mut Signature, id: &str) {
    change_all(workflow, &|options| {
        let mut names = options.get("stamped_headers").and_then(Value::as_list).unwrap_or_default().to_vec();
        names.retain(|name| name.as_str() != Some(WORKFLOW_STAMP));
        names.push(WORKFLOW_STAMP.into());
        options.insert("stamped_headers", names);
        options.insert(WORKFLOW_STAMP, id);
        if let Some(callbacks) = options.remove("link") {
            let mut callbacks = signatures(Some(callbacks));
            callbacks.iter_mut().for_each(|callback| stamp_workflow(callback, id));
            options.insert("link", list(callbacks));
        }
    });
}
