//! Puts a workflow in the place of a task (`celery/app/task.py`, `replace`).

use celeriac_protocol::{Embed, Signature, TaskHeaders, Value};

use super::signatures::{chain, change_all, change_end, list};

/// The chain of these steps, with all that follows the task. Its last step takes the task's id and its place in a
/// group. All steps answer to the task's caller, and carry its stamps.
pub(crate) fn in_place_of(
    task: &TaskHeaders,
    embed: Embed,
    reply_to: Option<&str>,
    mut steps: Vec<Signature>,
) -> Signature {
    let last = steps.len().saturating_sub(1);
    for (position, step) in steps.iter_mut().enumerate() {
        if !task.stamps.is_empty() {
            change_all(step, &|options| {
                task.stamps
                    .iter()
                    .for_each(|(name, stamp)| drop(options.insert(name.to_owned(), stamp.clone())));
                options.insert("stamped_headers", stamped_headers(task));
            });
        }
        if position == last {
            step.options.insert("task_id", task.id.as_str());
        }
        change_end(step, &mut |options| {
            options.insert("replaced_task_nesting", task.replaced_task_nesting.saturating_add(1));
            reply_to.into_iter().for_each(|queue| drop(options.insert("reply_to", queue)));
            if position == last {
                options.insert("task_id", task.id.as_str());
            }
        });
    }
    let options = [
        ("link", list(embed.callbacks)),
        ("link_error", list(embed.errbacks)),
        ("chain", list(Embed::unpack(embed.chain))),
        ("chord", embed.chord.map_or(Value::Null, Signature::into_value)),
        ("group_id", task.group.clone().into()),
        ("group_index", task.group_index.into()),
    ];
    Signature { options: options.into_iter().collect(), ..chain(steps) }
}

/// The names of a task's stamps.
pub(crate) fn stamped_headers(task: &TaskHeaders) -> Value {
    Value::List(task.stamps.iter().map(|(name, _)| name.into()).collect())
}
