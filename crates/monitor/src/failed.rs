//! The command `failed`: lists, shows, retries or deletes the failed tasks whose messages the broker keeps.
//!
//! Workers copy such messages to a queue of their own, or to rows of PostgreSQL. Each subcommand reads this *store* once,
//! and [`Selection`] says which tasks it takes. Only one reader is admitted at a time (`crates/worker/src/failed.rs`).

mod output;
mod resumption;
mod selection;

use std::cell::Cell;
use std::collections::HashSet;
use std::io::Write;
use std::pin::pin;
use std::time::Duration;

use celeriac_protocol::Map;
use celeriac_worker::failed::{FailedTask, NAMELESS, Reader, Rows};
use clap::{ArgGroup, Args, Parser, Subcommand};
use uuid::Uuid;

use self::output::summary;
pub(crate) use self::resumption::Resumptions;
use self::selection::{Filter, Selection};
use crate::app::Client;
use crate::error::Error;
use crate::terminal::{json, printable, until_stopped};
use crate::text::counted;

/// After this long, the command says what it waits for.
const WARN_AFTER: Duration = Duration::from_secs(5);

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
        #[command(flatten)]
        filter: Filter,
        /// Print JSON.
        #[arg(short, long)]
        json: bool,
    },
    /// Show one task with its traceback.
    Show {
        /// The task's id.
        id: String,
        /// Print the real arguments, also those that `argsrepr` or `kwargsrepr` hide.
        #[arg(long)]
        arguments: bool,
        /// Print JSON.
        #[arg(short, long)]
        json: bool,
    },
    /// Send tasks again, and print the old and the new id of each.
    Retry {
        #[command(flatten)]
        chosen: Chosen,
        /// Also send resumable tasks whose checkpoints are gone. They repeat their work.
        #[arg(long)]
        start_over: bool,
    },
    /// Delete tasks. There is no undo.
    Delete(Chosen),
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("which").required(true).multiple(true).args(["ids", "name", "queue", "since", "all"])))]
struct Chosen {
    /// The ids of the tasks.
    #[arg(value_name = "ID", conflicts_with_all = ["name", "all"])]
    ids: Vec<String>,
    #[command(flatten)]
    filter: Filter,
    /// All tasks of the app; without an app, all on the broker.
    #[arg(long, conflicts_with = "name")]
    all: bool,
    /// List the tasks, and change nothing.
    #[arg(long)]
    dry_run: bool,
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
        let done = until_stopped(stop, async |is_stopping| self.read(client, out, is_stopping).await);
        done.await.unwrap_or_else(|| Err(interruption()))
    }

    /// Opens the store, runs the subcommand on it, and then writes the output and the notes about skipped tasks.
    async fn read(
        &self,
        client: &Client,
        out: &mut dyn Write,
        is_stopping: &Cell<bool>,
    ) -> Result<(), Error> {
        let any = Filter::default();
        let (filter, ids) = match &self.command {
            Command::List { filter, .. } => (filter, &[][..]),
            Command::Show { id, .. } => (&any, std::slice::from_ref(id)),
            Command::Retry { chosen, .. } | Command::Delete(chosen) => (&chosen.filter, &chosen.ids[..]),
        };
        // The command leaves out the tasks of other apps on the broker, except for `show`, which changes nothing.
        let deployment = client.deployment.as_ref().filter(|_| !matches!(self.command, Command::Show { .. }));
        let selection = &mut Selection::new(filter, ids, deployment);
        let is_guarded = matches!(self.command, Command::Retry { start_over: false, .. });
        let guard =
            &mut Guard { resumptions: is_guarded.then(|| Resumptions::new(client)), held: HashSet::new() };
        let rows = match &self.command {
            Command::Show { id, .. } => Rows::One(id),
            _ if ids.is_empty() => Rows::ALL,
            _ => Rows::Of(ids),
        };
        let mut reader = open(client, rows).await?;
        // Lists are buffered, so that a pager that stops reading does not keep others from the store.
        let mut text = Vec::new();
        let done = match &self.command {
            Command::List { json, .. } => list(&mut reader, selection, *json, &mut text).await,
            Command::Show { json, arguments, .. } => {
                show(&mut reader, selection, *json, *arguments, &mut text).await
            }
            Command::Retry { chosen: Chosen { dry_run: true, .. }, .. } => {
                rehearse(&mut reader, selection, guard, "retry", &mut text).await
            }
            Command::Delete(Chosen { dry_run: true, .. }) => {
                rehearse(&mut reader, selection, guard, "delete", &mut text).await
            }
            Command::Retry { .. } => retry(&mut reader, selection, guard, client, out, is_stopping).await,
            Command::Delete(_) => delete(&mut reader, selection, out, is_stopping).await,
        };
        reader.close().await;
        client.producer().close().await;
        let written = out.write_all(&text);
        // Scripts read the output, so the notes go to the log. The table of `list` has already said why it is empty.
        let is_table = matches!(self.command, Command::List { json: false, .. });
        let why_empty = selection.why_empty().filter(|_| done.is_ok() && !is_table);
        why_empty.into_iter().chain(selection.left_out()).for_each(|note| tracing::warn!("{note}"));
        let done = done.and_then(|()| selection.check_ids());
        match written {
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => done.and(Err(error.into())),
            _ => done,
        }
    }
}

/// Holds back the resumable tasks whose checkpoints are gone, because a retry would repeat their finished work.
#[derive(Default)]
struct Guard<'a> {
    /// `None` admits all tasks.
    resumptions: Option<Resumptions<'a>>,
    held: HashSet<String>,
}

impl Guard<'_> {
    async fn admits(&mut self, task: &FailedTask) -> bool {
        let Some(resumptions) = &mut self.resumptions else { return true };
        let Some(reason) = resumptions.obstacle(task).await else { return true };
        tracing::warn!(
            "Task {:?} needs --start-over: {}.",
            task.message.headers.id,
            printable(&reason, /* has_lines */ false)
        );
        self.held.insert(task.message.headers.id.clone());
        false
    }

    fn refusal(&self) -> Option<Error> {
        let tasks = counted(self.held.len() as u64, "resumable task");
        let text = format!(
            "kept {tasks} whose checkpoints were not found; add --start-over to repeat the finished work"
        );
        (!self.held.is_empty()).then_some(Error::Refused(text))
    }
}

fn interruption() -> Error {
    Error::Refused("interrupted; see `failed list` for what is left".to_owned())
}

async fn open(client: &Client, rows: Rows<'_>) -> Result<Reader, Error> {
    let store = client.producer().failed_store()?;
    let mut opening = pin!(store.read_with(rows));
    if let Ok(reader) = tokio::time::timeout(WARN_AFTER, &mut opening).await {
        return Ok(reader?);
    }
    tracing::warn!("Waiting for the broker, or for another command or monitor that reads the failed tasks.");
    Ok(opening.await?)
}

async fn summaries(
    reader: &mut Reader,
    selection: &mut Selection<'_>,
    guard: &mut Guard<'_>,
) -> Result<Vec<Map>, Error> {
    let mut tasks = Vec::new();
    while let Some(task) = reader.next().await? {
        if selection.takes(&task) && guard.admits(&task).await {
            tasks.push((task.failed, summary(&task)));
        }
    }
    // The tasks of the rows have come after those of the queue.
    tasks.sort_by(|(one, _), (other, _)| one.total_cmp(other));
    Ok(tasks.into_iter().map(|(_, summary)| summary).collect())
}

async fn list(
    reader: &mut Reader,
    selection: &mut Selection<'_>,
    is_json: bool,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let tasks = summaries(reader, selection, &mut Guard::default()).await?;
    match selection.why_empty() {
        _ if is_json => json(&tasks, out),
        Some(reason) => Ok(writeln!(out, "{reason}")?),
        None => output::table(&tasks, out),
    }
}

async fn show(
    reader: &mut Reader,
    selection: &mut Selection<'_>,
    is_json: bool,
    has_arguments: bool,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    while let Some(task) = reader.next().await? {
        if selection.takes(&task) {
            return output::details(task, is_json, has_arguments, out);
        }
    }
    Ok(())
}

/// Lists the tasks that `verb` would change, for `--dry-run`.
async fn rehearse(
    reader: &mut Reader,
    selection: &mut Selection<'_>,
    guard: &mut Guard<'_>,
    verb: &str,
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let tasks = summaries(reader, selection, guard).await?;
    if !tasks.is_empty() {
        output::table(&tasks, out)?;
    }
    Ok(writeln!(out, "Would {verb} {}.", counted(selection.count() - guard.held.len() as u64, "task"))?)
}

async fn next(
    reader: &mut Reader,
    selection: &mut Selection<'_>,
    is_stopping: &Cell<bool>,
) -> Result<Option<FailedTask>, Error> {
    while let Some(task) = reader.next().await? {
        if is_stopping.get() {
            return Err(interruption());
        }
        if selection.takes(&task) {
            return Ok(Some(task));
        }
    }
    Ok(None)
}

async fn delete(
    reader: &mut Reader,
    selection: &mut Selection<'_>,
    out: &mut dyn Write,
    is_stopping: &Cell<bool>,
) -> Result<(), Error> {
    while next(reader, selection, is_stopping).await?.is_some() {
        reader.delete().await?;
    }
    Ok(writeln!(out, "Deleted {}.", counted(selection.count(), "task"))?)
}

/// Sends each task again, and then deletes it. One that cannot be sent stays, and fails the command at its end.
async fn retry(
    reader: &mut Reader,
    selection: &mut Selection<'_>,
    guard: &mut Guard<'_>,
    client: &Client,
    out: &mut dyn Write,
    is_stopping: &Cell<bool>,
) -> Result<(), Error> {
    let (mut sent, mut refusal) = (HashSet::new(), None);
    while let Some(task) = next(reader, selection, is_stopping).await? {
        let id = &task.message.headers.id;
        if sent.contains(id) {
            // A task that was delivered twice is kept twice.
            reader.delete().await?;
        } else if task.message.headers.task == NAMELESS {
            refusal = Some(format!("message {id:?} names no task, so it is still kept"));
        } else if guard.admits(&task).await {
            let new_id = Uuid::new_v4().to_string();
            match client.producer().retry_failed(reader, &task, &new_id).await {
                Ok(false) => {
                    reader.delete().await?;
                    tracing::warn!("Somebody else has already retried or deleted task {id:?}.");
                }
                Ok(true) => {
                    reader.delete().await?;
                    sent.insert(id.clone());
                    writeln!(out, "{} {new_id}", printable(id, /* has_lines */ false))?;
                }
                Err(celeriac::SendError::Broker(error)) if error.is_recoverable() => return Err(error.into()),
                Err(error) => {
                    refusal = Some(format!("cannot send task {id:?}, so it is still kept: {error}"))
                }
            }
        }
    }
    refusal.map(Error::Refused).or(guard.refusal()).map_or(Ok(()), Err)
}
