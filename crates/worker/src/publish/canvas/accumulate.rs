//! `celery.accumulate` (`celery/app/builtins.py`). As the body of a chord, it returns the results of the header.

use celeriac_protocol::{Map, Signature, Value};

use super::signatures::{body, tasks};
use crate::task::{ArgumentError, NativeTask, Run, Task, TaskOptions};

const NAME: &str = "celery.accumulate";

/// Returns its arguments, or the one at `index`.
pub(crate) struct Accumulate;

impl NativeTask for Accumulate {
    fn name(&self) -> &str {
        NAME
    }

    fn options(&self) -> TaskOptions {
        // It can run twice without harm, and a workflow that loses it never ends.
        TaskOptions { acks_late: Some(true), ..TaskOptions::default() }
    }

    fn prepare(&self, _: &Task, args: Vec<Value>, kwargs: Map) -> Result<Run, ArgumentError> {
        let value = match kwargs.get("index").filter(|index| !index.is_null()) {
            None => Some(Value::List(args)),
            Some(index) => {
                index.as_i64().and_then(|index| args.into_iter().nth(usize::try_from(index).ok()?))
            }
        };
        let value =
            value.ok_or_else(|| ArgumentError::new("accumulate() has no argument at the given index"))?;
        Ok(Run::Async(Box::pin(std::future::ready(Ok(value)))))
    }
}

/// The signature that collects the results of a group. It is routed like the group's last task, because the default
/// queue may have no worker.
pub fn accumulate(last_member: Option<&Signature>) -> Signature {
    let mut accumulate = Signature::new(NAME, Vec::new());
    accumulate.kwargs.insert("index", 0);
    let mut last = last_member.cloned();
    // Descends to the last plain task, through the body of a chord or the end of a chain or group. Inner options win.
    while let Some(signature) = last {
        for key in ["queue", "exchange", "routing_key", "priority"] {
            if let Some(value) = signature.options.get(key) {
                accumulate.options.insert(key, value.clone());
            }
        }
        if signature.subtask_type.is_none() && accumulate.options.get("queue").is_none() {
            // Celery's option for the name under which a call is routed.
            accumulate.options.insert("route_name", signature.task.as_str());
        }
        last = signature
            .subtask_type
            .as_ref()
            .and_then(|_| body(&signature).or_else(|| tasks(&signature).pop()));
    }
    accumulate
}
