//! The command `failed`.

use std::cell::Cell;
use std::collections::HashSet;
use std::io::Write;
use std::time::Duration;

use celeriac_protocol::codec::{Accept, Foreign};
use celeriac_protocol::{Map, Value};
use celeriac_worker::failed::{FailedTask, Reader};
use clap::{ArgGroup, Args, Parser, Subcommand};
use uuid::Uuid;

use crate::app::Client;
use crate::error::Error;
use crate::text::{counted, cut, iso};

/// List, show, retry or delete the failed tasks that workers keep.
#[derive(Debug, Parser)]
#[command(name = "failed")]
pub struct FailedCommand {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the kept tasks, the oldest first.
    List {
        /// Only tasks with this name.
        #[arg(long)]
        name: Option<String>,
        /// Print JSON.
        #[arg(short, long)]
        json: bool,
    },
    /// Show one task with its arguments and its traceback.
    Show {
        /// The task's id.
        id: String,
        /// Print JSON.
        #[arg(short, long)]
        json: bool,
    },
    /// Send tasks again, and print the old and the new id of each.
    Retry(Chosen),
    /// Delete tasks. There is no undo.
    Delete(Chosen),
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").required(true)))]
struct Chosen {
    /// The ids of the tasks.
    #[arg(value_name = "ID", group = "which")]
    ids: Vec<String>,
    /// All tasks with this name.
    #[arg(long, group = "which")]
    name: Option<String>,
    /// All tasks.
    #[arg(long, group = "which")]
    all: bool,
}

impl FailedCommand {
    /// Carries out the command, and writes its output. It ends soon after `stop`.
    ///
    /// # Errors
    /// When the broker fails, or an id is not among the kept tasks. What was written before has happened.
    pub async fn run(
        &self,
        client: &Client,
        out: &mut dyn Write,
        stop: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        let is_stopping = Cell::new(false);
        let interrupted = async {
            stop.await;
            is_stopping.set(true);
            // Time to finish one task, and to give the others back.
            tokio::time::sleep(Duration::from_secs(2)).await;
        };
        tokio::select! {
            done = self.read(client, out, &is_stopping) => done,
            () = interrupted => Err(interruption()),
        }
    }

    async fn read(
        &self,
        client: &Client,
        out: &mut dyn Write,
        is_stopping: &Cell<bool>,
    ) -> Result<(), Error> {
        let mut reader = client.producer().failed_store()?.read().await?;
        // A pager that stops reading a list must not keep others from the store.
        let mut text = Vec::new();
        let done = match &self.command {
            Command::List { name, json } => list(&mut reader, name.as_deref(), *json, &mut text).await,
            Command::Show { id, json } => show(&mut reader, id, *json, &mut text).await,
            Command::Retry(chosen) => {
                retry_or_delete(&mut reader, chosen, Some(client), out, is_stopping).await
            }
            Command::Delete(chosen) => retry_or_delete(&mut reader, chosen, None, out, is_stopping).await,
        };
        reader.close().await;
        client.producer().close().await;
        match out.write_all(&text) {
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => done.and(Err(error.into())),
            _ => done,
        }
    }
}

fn interruption() -> Error {
    Error::Refused("interrupted; see `failed list` for what is left".to_owned())
}

/// The monitor shows a task under its shadow name.
fn has_name(task: &FailedTask, name: &str) -> bool {
    name == task.message.headers.task || name == task.message.headers.name()
}

async fn list(
    reader: &mut Reader,
    name: Option<&str>,
    is_json: bool,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let mut tasks = Vec::new();
    while let Some(task) = reader.next().await? {
        if name.is_none_or(|name| has_name(&task, name)) {
            tasks.push(summary(&task));
        }
    }
    if is_json {
        return json(&tasks, out);
    }
    if let (Some(name), []) = (name, &tasks[..]) {
        return Ok(writeln!(out, "No kept task has the name {name:?}.")?);
    }
    if tasks.is_empty() {
        return Ok(writeln!(
            out,
            "No failed tasks are kept. Workers keep them with the setting celeriac_keep_failed."
        )?);
    }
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

async fn show(reader: &mut Reader, id: &str, is_json: bool, out: &mut Vec<u8>) -> Result<(), Error> {
    let task = loop {
        match reader.next().await? {
            Some(task) if task.message.headers.id == id => break task,
            Some(_) => {}
            None => return Err(not_kept(&[id])),
        }
    };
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

/// Deletes tasks. With a client, it first sends each again.
async fn retry_or_delete(
    reader: &mut Reader,
    chosen: &Chosen,
    client: Option<&Client>,
    out: &mut dyn Write,
    is_stopping: &Cell<bool>,
) -> Result<(), Error> {
    let (ids, mut done, mut refused) = (HashSet::<_>::from_iter(&chosen.ids), HashSet::new(), None);
    while let Some(task) = reader.next().await? {
        let (headers, mut sent_as) = (&task.message.headers, None);
        if is_stopping.get() {
            return Err(interruption());
        }
        if !(chosen.all
            || chosen.name.as_ref().is_some_and(|name| has_name(&task, name))
            || ids.contains(&headers.id))
        {
            continue;
        }
        // A task that was delivered twice is kept twice.
        if let Some(client) = client.filter(|_| !done.contains(&headers.id)) {
            let new_id = Uuid::new_v4().to_string();
            match client.producer().send_to_queue(&task.queue, task.again(&new_id)).await {
                Ok(()) => sent_as = Some(new_id),
                Err(celeriac::SendError::Broker(error)) if error.is_recoverable() => return Err(error.into()),
                Err(error) => {
                    refused = Some(Error::Refused(format!(
                        "cannot send task {:?}, so it is still kept: {error}",
                        headers.id
                    )));
                    continue;
                }
            }
        }
        reader.delete().await?;
        done.insert(headers.id.clone());
        if let Some(new_id) = sent_as {
            writeln!(out, "{} {new_id}", printable(&headers.id, false))?;
        }
    }
    if client.is_none() {
        writeln!(out, "Deleted {}.", counted(done.len() as u64, "task"))?;
    }
    let missing: Vec<_> = chosen.ids.iter().filter(|id| !done.contains(*id)).map(String::as_str).collect();
    refused.or_else(|| (!missing.is_empty()).then(|| not_kept(&missing))).map_or(Ok(()), Err)
}

fn summary(task: &FailedTask) -> Map {
    Map::from_iter([
        ("id", Value::from(task.message.headers.id.as_str())),
        ("name", task.message.headers.task.as_str().into()),
        ("queue", task.queue.as_str().into()),
        ("worker", task.worker.as_str().into()),
        ("failed", iso(task.failed).into()),
        ("expires", iso(task.expires).into()),
        ("retries", task.message.headers.retries.into()),
        ("exception", task.exception.as_str().into()),
    ])
}

fn json(value: &impl serde::Serialize, out: &mut Vec<u8>) -> Result<(), Error> {
    serde_json::to_writer(&mut *out, value).map_err(std::io::Error::from)?;
    Ok(writeln!(out)?)
}

/// Keeps text from tasks from controlling the terminal.
fn printable(text: &str, has_lines: bool) -> String {
    let is_plain = |character: char| !character.is_control() || has_lines && character == '\n';
    text.chars()
        .map(|one| if is_plain(one) { one.to_string() } else { one.escape_default().to_string() })
        .collect()
}

fn not_kept(ids: &[&str]) -> Error {
    Error::Refused(format!(
        "no task is kept with the id {}; see `failed list`",
        printable(&ids.join(", "), false)
    ))
}
