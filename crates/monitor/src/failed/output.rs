//! Writes the failed tasks that the broker keeps, as text and as JSON, for the command `failed`.

use std::io::Write;

use celeriac_protocol::codec::{Accept, Foreign};
use celeriac_protocol::{Map, Value};
use celeriac_worker::failed::FailedTask;

use crate::error::Error;
use crate::terminal::{self, json, printable};
use crate::text::iso;

/// Writes a row for each task's [`summary`].
pub(super) fn table(tasks: &[Map], out: &mut Vec<u8>) -> Result<(), Error> {
    let head = ["failed", "id", "name", "queue", "exception"];
    let cell = |task: &Map, column| task.get(column).and_then(Value::as_str).unwrap_or_default().to_owned();
    let rows = tasks.iter().map(|task| head.map(|column| cell(task, column)).into());
    terminal::table([head.map(str::to_owned).into()].into_iter().chain(rows).collect(), out)
}

/// Writes one task with its traceback. `has_arguments` adds the real arguments from the body of its message.
pub(super) fn details(
    task: FailedTask,
    is_json: bool,
    has_arguments: bool,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let (mut fields, message) = (summary(&task), &task.message);
    fields.insert("content_type", message.body.content_type.as_str());
    fields.insert("argsrepr", message.headers.argsrepr.clone());
    fields.insert("kwargsrepr", message.headers.kwargsrepr.clone());
    if has_arguments {
        // A body is shown as raw bytes if it is pickled or signed, or if its worker did not accept its serializer.
        let accept = Accept::new(["json", "msgpack", "yaml"]).ok().filter(|_| !task.is_refused);
        match accept.and_then(|accept| message.body.decode(&accept.with_foreign(Foreign::Approximate)).ok()) {
            Some(body) => {
                fields.insert("args", body.args);
                fields.insert("kwargs", body.kwargs);
            }
            None => drop(fields.insert("body", message.body.data.escape_ascii().to_string())),
        }
    }
    fields.insert("traceback", task.traceback);
    if is_json {
        return json(&fields, out);
    }
    // The text leaves out empty fields, and the reprs if it has the real arguments.
    let is_decoded = fields.get("args").is_some_and(|args| !args.is_null());
    for (name, value) in
        fields.iter().filter(|(name, value)| !(value.is_null() || (is_decoded && name.ends_with("repr"))))
    {
        let text =
            value.as_str().map_or_else(|| serde_json::to_string(value).unwrap_or_default(), str::to_owned);
        match name {
            "traceback" => writeln!(out, "\n{}", printable(text.trim_end(), /* has_lines */ true))?,
            _ => writeln!(out, "{name:13}{}", printable(&text, /* has_lines */ false))?,
        }
    }
    Ok(())
}

pub(super) fn summary(task: &FailedTask) -> Map {
    Map::from_iter([
        ("id", Value::from(task.message.headers.id.as_str())),
        ("name", task.message.headers.task.as_str().into()),
        ("queue", task.queue.as_str().into()),
        ("app", task.app.as_deref().into()),
        ("worker", task.worker.as_str().into()),
        ("failed", iso(task.failed).into()),
        ("expires", task.expires.is_finite().then(|| iso(task.expires)).into()),
        ("retries", task.message.headers.retries.into()),
        ("exception", task.exception.as_str().into()),
    ])
}
