//! `celeriac demo`: three workers hash the files of a folder, with an SQLite file as the broker. One is killed.
//!
//! | file | purpose |
//! |---|---|
//! | `app`, `task` | the app that all processes share, and its task |
//! | `walk` | finds the files |
//! | `cluster` | starts the workers, kills one, and shows what they log |
//! | `workers`, `worker` | start and stop a worker process; what runs in it |
//! | `shop` | the sample tasks of `--monitor` |
//! | `python` | the same with a Python app, if there is a Python with Celery |
//! | `progress`, `summary` | the output |

mod app;
mod cluster;
mod progress;
pub mod python;
mod shop;
mod summary;
mod task;
mod walk;
pub mod worker;
mod workers;

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use celeriac::cli::parts;
use celeriac::{App, ResultError};
use celeriac_monitor::{Options, Server};
use futures_util::{StreamExt, stream};
use serde_bytes::ByteBuf;
use tokio::sync::mpsc;

use app::{MAX_IN_FLIGHT, app};
use cluster::{Cluster, VICTIM};
use progress::Progress;
use summary::Summary;
use task::{Digest, digest};
use walk::Found;

/// The exit code after SIGINT, as a shell shows it.
const INTERRUPTED: u8 = 130;

/// Hashes the files of a folder and prints a table. With the port of a monitor, it then runs until it is interrupted.
pub fn run(folder: &Path, monitor: Option<u16>) -> Result<ExitCode> {
    let metadata = std::fs::metadata(folder).with_context(|| folder.display().to_string())?;
    ensure!(metadata.is_dir(), "{} is not a folder", folder.display());
    let folder = folder.canonicalize()?;
    let dir = tempfile::Builder::new().prefix("celeriac-demo-").tempdir()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let is_done = runtime.block_on(async {
        let interrupted = parts::interrupted()?;
        let mut cluster = Cluster::new(dir.path(), monitor.is_some());
        let is_done = tokio::select! {
            done = play(&folder, dir.path(), &mut cluster, monitor) => done.map(|()| true),
            () = interrupted => Ok(false),
        };
        cluster.end().await;
        is_done
    });
    // The thread that finds the files may still be reading; it ends with the process.
    runtime.shutdown_background();
    // The workers may have removed the folder already: they do so in case this process is killed.
    drop(dir);
    if is_done? {
        return Ok(ExitCode::SUCCESS);
    }
    eprintln!("celeriac: stopped; the workers have ended and the temporary folder is gone");
    Ok(ExitCode::from(INTERRUPTED))
}

/// Runs the whole demo. `folder` has the files to hash, and `dir` is the temporary folder for the SQLite files.
async fn play(folder: &Path, dir: &Path, cluster: &mut Cluster, monitor: Option<u16>) -> Result<()> {
    let app = app(dir, monitor.is_some())?;
    let url = match monitor {
        Some(port) => Some(start_monitor(&app, dir, port).await?),
        None => None,
    };
    cluster.start(&app).await?;
    let (summary, first) = hash(folder, &app, cluster).await?;
    cluster.reports(summary.redelivered).await?; // waits until the others have logged its loss
    print!("\n{summary}");
    if let Some(url) = url {
        cluster.add().await?; // replaces the killed worker
        println!("\nThe cluster now runs the tasks of a sample shop. Open {url} and stop it with Ctrl+C.");
        match shop::run(&app).await? {}
    }
    app.close().await;
    // The demo succeeds without the Python tasks.
    match python::count(dir, &first).await {
        Ok(Some(words)) => print!("{words}"),
        Ok(None) => println!("\nPython tasks are left out: there is no Python with Celery and SQLAlchemy."),
        Err(error) => println!("\nThe Python tasks did not run: {error:#}"),
    }
    Ok(())
}

/// Starts the monitor, and returns its URL.
async fn start_monitor(app: &App, dir: &Path, port: u16) -> Result<String> {
    let (port, history) = (port.to_string(), dir.join("monitor.db"));
    let line = ["--port", &port, "--db", &history.to_string_lossy()].map(str::to_owned);
    let server = Server::open(app.clone().into(), Options::read(&line)?).await?;
    let url = server.url();
    eprintln!("The monitor is at {url}");
    tokio::spawn(server.run_until(std::future::pending()));
    Ok(url)
}

/// Sends a task for each file and collects the results. It kills a worker that is in the middle of them. Also returns
/// the first files, for the Python tasks.
async fn hash(folder: &Path, app: &App, cluster: &mut Cluster) -> Result<(Summary, Vec<PathBuf>)> {
    let (found, mut files) = mpsc::channel(MAX_IN_FLIGHT);
    let progress = Progress::new();
    let (root, walked) = (folder.to_owned(), progress.clone());
    tokio::task::spawn_blocking(move || walk::walk(&root, &found, &walked));

    let (mut summary, mut first) = (Summary::new(folder), Vec::new());
    let (start, sent) = (Instant::now(), Cell::new(0));
    let mut outcomes = stream::poll_fn(|context| files.poll_recv(context))
        .inspect(|_| sent.set(sent.get() + 1))
        .map(async |found| match found {
            Found::File(path) => (call(app, &path).await, path),
            Found::Unreadable(path, error) => (Ok(Err(error)), path),
        })
        .buffer_unordered(MAX_IN_FLIGHT);
    loop {
        let next = tokio::select! {
            next = outcomes.next() => next,
            died = cluster.died() => return Err(died),
        };
        let Some((outcome, path)) = next else { break };
        let outcome = outcome?;
        if outcome.as_ref().is_ok_and(|digest| digest.worker == VICTIM) {
            cluster.kill()?;
        }
        if outcome.is_ok() && first.len() < python::FILES {
            first.push(path.clone());
        }
        summary.add(&path, outcome);
        progress.done();
    }
    drop(outcomes);
    (summary.elapsed, summary.sent) = (start.elapsed(), sent.get());
    progress.finish();
    Ok((summary, first))
}

/// Runs the task for one file. The inner error is that of the task, the outer one that of the demo.
async fn call(app: &App, path: &Path) -> Result<Result<Digest, String>> {
    let bytes = std::os::unix::ffi::OsStrExt::as_bytes(path.as_os_str());
    let result = app.send(digest::new(ByteBuf::from(bytes))).await?;
    match result.get().await {
        Ok(digest) => Ok(Ok(digest)),
        Err(ResultError::Task { exception, .. }) => Ok(Err(exception.text())),
        Err(error) => Err(error.into()),
    }
}
