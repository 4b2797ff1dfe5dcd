//! The command `limits`: shows the keys in the limit store with the tasks that run and wait, and removes waiting tasks.
//!
//! A *key* names the calls that share one limit, such as those of one tenant. Its *holders* are the tasks that run.

pub(crate) mod keys;
pub(crate) mod removal;

use std::cell::Cell;
use std::io::{ErrorKind, Write};

use clap::{ArgGroup, Parser, Subcommand};

use self::keys::{Key, Keys, Task};
use self::removal::{Fate, Filter, Removal};
use crate::app::Client;
use crate::error::Error;
use crate::terminal::{json, printable, table, until_stopped};
use crate::text::{NONE, count, seconds};

/// Show or return the tasks that wait for their limits.
#[derive(Debug, Parser)]
#[command(name = "limits")]
pub struct LimitsCommand {
    #[command(subcommand)]
    command: Option<Command>,
    /// The most keys of a list, and the most tasks of one key.
    #[arg(long, global = true, default_value_t = 50, value_name = "N")]
    count: u32,
    /// Print JSON.
    #[arg(short, long, global = true)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the keys, those with the most waiting tasks first. This is the default.
    List,
    /// Show the holders of a key, and its next tasks.
    Show {
        /// The key, such as crm:7, or the id of a task that waits for it.
        key: String,
    },
    /// Have a unique key forget its holder and its period. The next call runs, even beside that holder.
    Free {
        /// The key, as the list shows it.
        key: String,
    },
    /// Revoke waiting tasks, so that their callers and workflows learn of it.
    #[command(group(ArgGroup::new("which").required(true).multiple(true).args(["key", "name", "queue"])))]
    Cancel {
        #[command(flatten)]
        filter: Filter,
    },
    /// Send waiting tasks back to their queues, for Celery's workers.
    Return {
        #[command(flatten)]
        filter: Filter,
        /// Do it although workers use the store. They will move the tasks there again.
        #[arg(long)]
        force: bool,
    },
    /// Delete waiting tasks. There is no undo.
    #[command(group(ArgGroup::new("which").required(true).multiple(true).args(["key", "name", "queue", "all"])))]
    Purge {
        #[command(flatten)]
        filter: Filter,
        /// All tasks of the app; without an app, all in the store.
        #[arg(long)]
        all: bool,
    },
}

impl LimitsCommand {
    /// Carries out the command, and writes its output. It ends soon after `stop`.
    ///
    /// # Errors
    /// When no store is set, or the store or the broker fails. Tasks that were not sent stay in the store.
    pub async fn run(
        &self,
        client: &Client,
        out: &mut dyn Write,
        stop: impl Future<Output = ()>,
    ) -> Result<(), Error> {
        let mut output = Vec::new();
        let done =
            until_stopped(stop, async |is_stopping| self.answer(client, is_stopping, &mut output).await);
        let done = done.await.unwrap_or_else(|| Err(Error::Refused("interrupted".to_owned())));
        client.producer().close().await;
        match out.write_all(&output) {
            Err(error) if error.kind() != ErrorKind::BrokenPipe => Err(error.into()),
            _ => done,
        }
    }

    /// Runs the subcommand. `cancel`, `return` and `purge` share one removal, and differ in the fate of the tasks.
    async fn answer(
        &self,
        client: &Client,
        is_stopping: &Cell<bool>,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let unset = "there is no limit store; name the app with -A, or set CELERIAC_LIMITS_URL";
        let store = client.limits.as_ref().ok_or_else(|| Error::Usage(unset.to_owned()))?;
        let (filter, fate) = match self.command.as_ref().unwrap_or(&Command::List) {
            Command::List => {
                let keys = Keys::longest(store, self.count).await?;
                return if self.json { json(&keys, out) } else { list(&keys, out) };
            }
            Command::Show { key } => {
                let keys = Keys::named(client, store, key, self.count).await?;
                if keys.keys.is_empty() && keys.unique_keys.is_empty() {
                    return Err(Error::Refused(format!("no task runs or waits under the key or id {key:?}")));
                }
                if self.json {
                    return json(&keys, out);
                }
                keys.whereabouts()
                    .iter()
                    .try_for_each(|text| writeln!(out, "{}\n", printable(text, /* has_lines */ false)))?;
                keys.keys.iter().try_for_each(|key| show(key, out))?;
                return list_unique(&keys, out);
            }
            Command::Free { key } => {
                let text = keys::free(client, store, key).await?;
                return match self.json {
                    true => json(&serde_json::json!({ "freed": key }), out),
                    false => Ok(writeln!(out, "{}", printable(&text, /* has_lines */ false))?),
                };
            }
            Command::Cancel { filter } => (filter, Fate::Cancel),
            Command::Return { filter, force } => (filter, Fate::Return { is_forced: *force }),
            Command::Purge { filter, .. } => (filter, Fate::Delete),
        };
        let mut removal = Removal::new(client, store, filter, fate);
        let done = removal.run(|| is_stopping.get()).await;
        // A removal that fails halfway still reports what it has removed.
        if done.is_err() && removal.removed == 0 {
            return done;
        }
        if self.json {
            let (verb, Removal { removed, foreign, of_other_brokers, .. }) =
                (fate.verb().to_lowercase(), removal);
            json(
                &serde_json::json!({ verb: removed, "of_unknown_tasks": foreign, "of_other_brokers": of_other_brokers }),
                out,
            )?;
            return done;
        }
        removal.report().iter().try_for_each(|line| writeln!(out, "{}", printable(line, false)))?;
        done
    }
}

fn list(keys: &Keys, out: &mut Vec<u8>) -> Result<(), Error> {
    let row = |key: &Key| {
        let oldest = key.next.first().map_or(NONE.to_owned(), |task| seconds(task.seconds));
        vec![key.name.clone(), key.limit(), count(key.running), count(key.waiting), oldest, key.workers()]
    };
    let head = ["key", "limit", "running", "waiting", "next has waited", "workers"].map(str::to_owned).into();
    table([head].into_iter().chain(keys.keys.iter().map(row)).collect(), out)?;
    list_unique(keys, out)?;
    if let Some(at) = keys.lost_at {
        writeln!(
            out,
            "\nThe store lost data {} ago.",
            seconds((celeriac_worker::wall::now() - at).max(0.0))
        )?;
    }
    Ok(writeln!(out, "\n{}", keys.summary())?)
}

fn list_unique(keys: &Keys, out: &mut Vec<u8>) -> Result<(), Error> {
    if keys.unique_keys.is_empty() {
        return Ok(());
    }
    out.extend((!out.is_empty()).then_some(b'\n'));
    let rows =
        keys.unique_keys.iter().map(|key| vec![key.name.clone(), key.task_id.clone(), key.state.clone()]);
    table([["unique key", "task", "state"].map(str::to_owned).into()].into_iter().chain(rows).collect(), out)
}

fn show(key: &Key, out: &mut Vec<u8>) -> Result<(), Error> {
    let (name, limit) = (printable(&key.name, /* has_lines */ false), key.limit());
    writeln!(out, "{name}, {limit}: {} running, {} waiting\n", count(key.running), count(key.waiting))?;
    let row = |task: &Task| {
        let state = task.worker.as_ref().map_or("waiting".to_owned(), |worker| format!("on {worker}"));
        vec![task.id.clone(), task.name.clone(), task.queue.clone(), state, seconds(task.seconds)]
    };
    let head = ["id", "name", "queue", "state", "for"].map(str::to_owned).into();
    table([head].into_iter().chain(key.holders.iter().chain(&key.next).map(row)).collect(), out)
}
