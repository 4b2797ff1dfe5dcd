//! `worker` for a Python app (`celery/bin/worker.py`, `celery/apps/worker.py`).
//!
//! This process has the sockets and the bookkeeping; the app's processes run the tasks. A worker starts in
//! this order:
//!
//! 1. The port of `--http` opens. The zygote imports the app, and reports its settings ([`Report`]).
//! 2. [`Setup`] combines them with the command line.
//! 3. The process changes to the user of `--uid`, and creates the pidfile.
//! 4. The log starts, then the handling of signals.
//! 5. The [`Worker`] connects and runs until a signal ends it. `shutdown.rs` has what follows its last task.

use std::env;
use std::path::Path;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, anyhow};
use celeriac::cli::parts::{self, Console, Health, Pidfile, ShutdownProgress, ShutdownSignal, Signals};
use celeriac_broker::{PublisherConnection, Transport};
use celeriac_protocol::Value;
use celeriac_python::bootsteps::Bootsteps;
use celeriac_python::control::AppCodec;
use celeriac_python::host::{Started, Zygote, find_python};
use celeriac_python::pool::{Pool, PoolSettings, ZygoteSupervisor};
use celeriac_python::report::Report;
use celeriac_python::signals::Signals as AppSignals;
use celeriac_results::DisabledStore;
use celeriac_worker::{Producer, Settings, Worker};
use futures_util::FutureExt;

use super::error::Stop;
use super::parse::{Given, parse};
use super::setup::{Setup, notes, pool_kind};
use super::start_message::start_message;
use super::user::become_user;
use super::{control, detach, failover, init, options, shutdown};

/// The pause between the stacks of two children, which would mix otherwise.
const STACKS_PAUSE: Duration = Duration::from_millis(20);

/// Runs a worker until a signal ends it. `at` is the position of the command in the words.
pub fn run(words: &[String], at: usize) -> Result<ExitCode, Stop> {
    let others: Vec<_> = [&words[..at], &words[at + 1..]].concat();
    let given = parse(&others).map_err(Stop::Usage)?;
    if given.flag("help") {
        print!("{}", options::help());
        return Ok(ExitCode::SUCCESS);
    }
    if given.flag("version") {
        println!("celeriac {}", crate::version::VERSION);
        return Ok(ExitCode::SUCCESS);
    }
    if let Some(code) = init::run()? {
        return Ok(code);
    }
    if let Some(mask) = given.app.get("umask").and_then(Value::as_str) {
        parts::umask(mask).map_err(|error| Stop::Usage(format!("--umask: {error}")))?;
    }
    if given.flag("detach")
        && let Some(code) = detach::detach()?
    {
        return Ok(code);
    }
    start(&given, words)
}

/// Runs the worker, and replaces this process if it restarts.
fn start(given: &Given, words: &[String]) -> Result<ExitCode, Stop> {
    let started_in = env::current_dir().context("the current folder")?;
    let python = started_in.join(find_python(given.text("executable").map(Path::new))?);
    if let Some(folder) = given.text("workdir") {
        env::set_current_dir(folder).map_err(|error| parts::Error::file(Path::new(folder), error))?;
    }
    let progress = parts::on_one_thread(|| serve(given, &python, words))??;
    if progress.restart {
        parts::say("Restarting worker");
        // Relative paths in the command line refer to the first folder.
        env::set_current_dir(&started_in).context("the first folder")?;
        return Err(parts::restart().into());
    }
    Ok(ExitCode::from(progress.code))
}

/// Starts the app and the worker, and waits for the worker's end.
async fn serve(given: &Given, python: &Path, words: &[String]) -> Result<ShutdownProgress, Stop> {
    let mut health = Health::listen(|name| given.text(&name.replace('-', "_")).map(str::to_owned)).await?;
    let message = start_message(given, words);
    let Started { zygote, events, report } = Zygote::start(python, &message, &[]).await?;
    let report = Report::read(&report).map_err(anyhow::Error::from)?;
    let setup = Setup::new(given, &report)?;
    become_user(&report.worker.identity)?;
    let _pidfile = setup.pidfile.as_deref().map(Pidfile::acquire).transpose()?;
    let supervisor = supervise(zygote, python, message);
    let log_relay = setup.start_log(given, &report, &supervisor)?;
    health.announce(&setup.settings.hostname)?;
    let stacks_of = supervisor.clone();
    let signals =
        Signals::listen()?.on_status_request(move || drop(tokio::spawn(show_stacks(stacks_of.clone()))));
    if given.flag("detach") {
        detach::started().context("cannot leave the terminal")?;
    }
    if !report.banner.is_empty() {
        Console::new(true, false).say(&report.banner);
    }
    for note in notes(&report) {
        tracing::warn!("{note}");
    }
    let transport = failover::transport(&report.read).map_err(anyhow::Error::from)?;
    if given.flag("purge") {
        purge(&*transport, &setup.settings).await?;
    }
    let producer = Arc::new(producer(&report)?);
    let worker = Worker::new(
        transport,
        // Python stores the results.
        Arc::new(DisabledStore),
        producer.clone(),
        report.registry(),
        setup.settings,
    );
    let (pool_supervisor, pool_settings) = (supervisor.clone(), pool_settings(&report)?);
    let revokes = Arc::new(OnceLock::new());
    let known_revokes = revokes.clone();
    let worker = worker.revoked(report.worker.revoked.clone()).executor(move |context| {
        let _ = known_revokes.set(context.revokes.clone()); // this closure is called once
        Pool::start(pool_supervisor, events, pool_settings, context)
    });
    let facts = &report.worker;
    let codec = AppCodec::new(supervisor.clone(), facts.accept.clone());
    let mut worker = control::add_commands(worker, &report, &supervisor).control_codec(Arc::new(codec));
    let app_signals = AppSignals::new(&report.signals, supervisor.clone(), &facts.hostname, &facts.accept);
    if let Some(app_signals) = &app_signals {
        worker = worker.observer(app_signals.clone());
    }
    health.include(supervisor.clone());
    let worker = health.attach(worker);
    let (worker, steps) = Bootsteps::attach(worker, &report, &supervisor, given.flag("ignore_unsupported"));
    let (handle, counters) = (worker.shutdown_handle(), worker.counters());
    let work = async {
        let ended = tokio::join!(worker.run(), shutdown::quiet_app(&supervisor, &handle)).0;
        producer.close().await;
        if let Some(app_signals) = &app_signals {
            shutdown::notify_app(app_signals, &ended, &handle).await;
        }
        if let Some((statedb, revokes)) = setup.celery_statedb.as_deref().zip(revokes.get()) {
            shutdown::save_revokes(&supervisor, statedb, revokes).await;
        }
        shutdown::flush_log(log_relay.as_ref()).await;
        supervisor.stop().await;
        ended
    };
    let on_signal = |signal: ShutdownSignal| {
        if let Some(app_signals) = &app_signals {
            app_signals.shutting_down(signal.signal, signal.how, signal.code);
        }
    };
    let mut progress = signals.supervise(work, &handle, &counters, on_signal).await;
    shutdown::flush_log(log_relay.as_ref()).await;
    progress.code = steps.exit_code().unwrap_or(progress.code);
    Ok(progress)
}

/// Supervises the zygote. If it dies, another one starts with the same message.
fn supervise(zygote: Zygote, python: &Path, message: Value) -> Arc<ZygoteSupervisor> {
    let start = (python.to_owned(), message);
    let revive = move || {
        let (python, message) = start.clone();
        async move { Zygote::start(&python, &message, &[]).await }.boxed()
    };
    ZygoteSupervisor::new(zygote, Box::new(revive))
}

/// Prints the stacks of all children. Celery prints those of its main process (`celery/utils/debug.py`,
/// `cry`), but here only the children run code of the app.
async fn show_stacks(supervisor: Arc<ZygoteSupervisor>) {
    for (name, child) in supervisor.children() {
        eprintln!("\n==== {name} pid:{} ====", child.pid());
        let _ = child.show_stacks(); // the child may have ended
        tokio::time::sleep(STACKS_PAUSE).await;
    }
}

fn pool_settings(report: &Report) -> Result<PoolSettings, Stop> {
    let alive = report.seconds("worker_proc_alive_timeout").map_err(anyhow::Error::from)?;
    let kind = pool_kind(report);
    Ok(PoolSettings {
        kind: kind.ok_or_else(|| Stop::Other(anyhow!("there is no pool {}", report.worker.pool)))?,
        proc_alive_timeout: alive.unwrap_or(Duration::from_secs(4)),
        max_tasks_per_child: report.worker.max_tasks_per_child,
        stocks: report.worker.prefetch_is_open && report.flag("worker_disable_prefetch") != Some(true),
        reads_json: report.worker.json_is_kombus,
        floats: report.floats.clone(),
        spares_running: report.is_celery_5_7(),
    })
}

/// What sends the worker's own messages.
fn producer(report: &Report) -> anyhow::Result<Producer> {
    let publisher = Arc::new(PublisherConnection::new(failover::transport(&report.write)?));
    let producer = Producer::new(publisher, report.producer_settings()?);
    let of_app = report.text("celeriac_control_url").filter(|url| !url.is_empty());
    Ok(match parts::control_url().as_deref().or(of_app) {
        Some(url) => producer.control_broker(celeriac::connect::control_transport(url)?),
        None => producer,
    })
}

/// Deletes the waiting messages of the worker's queues (`--purge`).
async fn purge(transport: &dyn Transport, settings: &Settings) -> Result<(), Stop> {
    let connection = transport.connect().await.map_err(parts::Error::from)?;
    let erased = parts::purge(&*connection, settings.consumed()).await;
    connection.close().await;
    let erased = erased.map_err(parts::Error::from)?;
    if erased > 0 {
        let messages = parts::plural(erased, "message");
        Console::new(true, false).say(&format!("purge: Erased {erased} {messages} from the queue.\n"));
    }
    Ok(())
}
