//! Writes kept tasks as text and as JSON.

use std::io::Write;

use celeriac_protocol::codec::{Accept, Foreign};
use celeriac_protocol::{Map, Value};
use celeriac_worker::failed::FailedTask;

use crate::error::Error;
use crate::text::{cut, iso};

/// Writes summaries.
pub(super) fn table(tasks: &[Map], out: &mut Vec<u8>) -> Result<(), Error> {
    let head = ["failed", "id", "name", "queue", "exception"];
    let cell = |task: &Map, column| {
        printable(&cut(task.get(column).and_then(Value::as_str).unwrap_or_default(), 100), false)
    };
    let rows = tasks.iter().map(|task| head.map(|column| cell(task, column)));
    let rows: Vec<_> = [head.map(str::to_owned)].into_iter().chain(rows).collect();
    let widths =
        [0, 1, 2, 3, 4].map(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    for row in rows {
        let cells: Vec<_> = row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")).collect();
        writeln!(out, "{}", cells.join("  ").trim_end())?;
    }
    Ok(())
}

pub(super) fn details(task: FailedTask, is_json: bool, out: &mut Vec<u8>) -> Result<(), Error> {
    let (mut fields, message) = (summary(&task), &task.message);
    // A pickled or signed body is not decoded.
    let body = Accept::new(["json", "msgpack", "yaml"])
        .ok()
        .and_then(|accept| message.body.decode(&accept.with_foreign(Foreign::Approximate)).ok());
    fields.insert("content_type", message.body.content_type.as_str());
    fields.insert("argsrepr", message.headers.argsrepr.clone());
    fields.insert("kwargsrepr", message.headers.kwargsrepr.clone());
    fields.insert("args", body.as_ref().map(|body| body.args.clone()));
    fields.insert("kwargs", body.map(|body| body.kwargs));
    fields.insert("traceback", task.traceback);
    if is_json {
        return json(&fields, out);
    }
    let is_decoded = fields.get("args").is_some_and(|args| !args.is_null());
    for (name, value) in
        fields.iter().filter(|(name, value)| !(value.is_null() || is_decoded && name.ends_with("repr")))
    {
        let text =
            value.as_str().map_or_else(|| serde_json::to_string(value).unwrap_or_default(), str::to_owned);
        match name {
            "traceback" => writeln!(out, "\n{}", printable(text.trim_end(), true))?,
            _ => writeln!(out, "{name:13}{}", printable(&text, false))?,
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
        ("expires", iso(task.expires).into()),
        ("retries", task.message.headers.retries.into()),
        ("exception", task.exception.as_str().into()),
    ])
}

pub(super) fn json(value: &impl serde::Serialize, out: &mut Vec<u8>) -> Result<(), Error> {
    serde_json::to_writer(&mut *out, value).map_err(std::io::Error::from)?;
    Ok(writeln!(out)?)
}

/// Keeps text from tasks from controlling the terminal.
pub(super) fn printable(text: &str, has_lines: bool) -> String {
    let is_plain = |character: char| !character.is_control() || has_lines && character == '\n';
    text.chars()
        .map(|one| if is_plain(one) { one.to_string() } else { one.escape_default().to_string() })
        .collect()
}
