//! The messenger: the process that talks to the broker for the main process of a Python app, whose child it is.
//!
//! In `celeriac messenger FD [WORD]...`, `FD` is the *link*, the socket to the main process. The words are the worker's
//! command line. They are missing if a Python program, not `celeriac worker`, has started the messenger.
//!
//! | file | purpose |
//! |---|---|
//! | `worker` | builds the worker from the app's report, and runs it |
//! | `setup` | combines the command line with the app's settings |
//! | `log`, `control` | connect the worker with the app's logging and remote control commands |
//! | `signals`, `shutdown` | end the worker: by signals, or because the main process hangs or has ended |
//! | `priorities` | checks the order of the app's priorities |
//! | `purge` | the step of `--purge` |
//! | `user` | the user of `--uid` |

mod control;
mod log;
pub mod priorities;
mod purge;
pub mod setup;
mod shutdown;
mod signals;
mod user;
mod worker;

use std::env;
use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use celeriac::cli::parts::{self, Health};
use celeriac_protocol::{Map, Value};
use celeriac_python::host::{MainProcess, StartError, Started};
use celeriac_worker::main_pid;
use celeriac_worker::spool::OUTPUT;
use tokio::time::{Instant, sleep};

use self::signals::OwnSignals;
pub use self::worker::pool_settings;
use super::beat::metrics;
use super::error::Stop;
use super::parse::{Given, parse_own_variables, parse_worker};
use super::start_message::start_message;
use super::{inherited, surroundings, system};

/// How long the messenger of a worker that was just killed may keep the port of `--http`.
const PORT_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs until the main process has been told its exit code, or has ended. `words[at]` is `messenger`.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    system::check()?;
    let link = words[at + 1..].split_first().and_then(|(fd, words)| Some((inherited::socket(fd)?, words)));
    let (link, words) = link.ok_or_else(|| anyhow!("this command is internal; use `celeriac worker`"))?;
    main_pid::set(std::os::unix::process::parent_id());
    parts::on_one_thread(|| serve(link, words))??;
    Ok(ExitCode::SUCCESS)
}

async fn serve(link: UnixStream, words: &[String]) -> Result<(), Stop> {
    let mut signals = OwnSignals::listen().context("cannot install signal handlers")?;
    let (given, mut options, health) = match prepare(words).await {
        Ok(prepared) => prepared,
        Err(stop) => return Ok(MainProcess::refuse(link, stop.print()).await.context("the main process")?),
    };
    // The scheduler of `worker -B` offers its metrics on this socket.
    let beat_metrics = metrics::socket_name();
    options.insert("beat_metrics", beat_metrics.as_str());
    let started = tokio::select! {
        started = MainProcess::attach(link, main_pid::get(), options) => started,
        never = signals.forward() => never,
    };
    let Started { main, events, report } = match started {
        Err(StartError::Ended { .. }) => return Ok(()),
        started => started?,
    };
    surroundings::adopt(&report);
    let main = Arc::new(main);
    if report.as_map().and_then(|report| report.get("has_beat")).is_some_and(Value::is_true) {
        health.add_metrics(move || metrics::fetch(beat_metrics.clone()));
    }
    let ended = worker::run(main.clone(), events, report, &given, health, signals).await;
    let (code, restart) =
        ended.map_or_else(|stop| (stop.print(), false), |ended| (ended.code, ended.restart));
    if restart {
        parts::say("Restarting worker");
    }
    // What Python prints at its exit comes after these lines.
    OUTPUT.flush();
    main.exit(code, restart).await;
    Ok(())
}

/// Reads the command line, and opens the port of `--http`. Also returns the options for the main process.
async fn prepare(words: &[String]) -> Result<(Given, Map, Health), Stop> {
    let (given, options) = if words.is_empty() {
        (parse_own_variables().map_err(Stop::Usage)?, Map::new())
    } else {
        let given = parse_worker(words).map_err(Stop::Usage)?;
        let mut options = start_message(&given, words);
        options
            .insert("restart", restart(words).context("cannot find this program or the current directory")?);
        (given, options)
    };
    if let Some(folder) = given.text("workdir") {
        env::set_current_dir(folder).map_err(|error| parts::Error::file(Path::new(folder), error))?;
    }
    let health = listen(&given).await?;
    Ok((given, options, health))
}

/// The command and the folder with which the main process restarts the worker. That folder is the one before
/// `--workdir`, because relative paths in the command line refer to it.
fn restart(words: &[String]) -> std::io::Result<Map> {
    let bytes = |path: std::path::PathBuf| Value::Bytes(path.into_os_string().into_encoded_bytes());
    let command =
        [bytes(env::current_exe()?)].into_iter().chain(words.iter().map(|word| word.as_str().into()));
    Ok(Map::from_iter([("folder", bytes(env::current_dir()?)), ("command", Value::List(command.collect()))]))
}

async fn listen(given: &Given) -> Result<Health, parts::Error> {
    let deadline = Instant::now() + PORT_TIMEOUT;
    loop {
        match Health::listen(|name| given.health_option(name)).await {
            Err(parts::Error::Listen { error, .. })
                if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline =>
            {
                sleep(PORT_TIMEOUT / 50).await;
            }
            outcome => return outcome,
        }
    }
}
