//! Builds the worker of a Python app and runs it (`celery/apps/worker.py`). It starts in this order:
//!
//! 1. [`Setup`] combines the app's [`Report`] with the command line.
//! 2. The process changes to the user of `--uid`, and creates the pidfile.
//! 3. The log starts, then the handling of signals.
//! 4. The [`Worker`] connects and runs until it is ended. `shutdown.rs` has what follows its last task.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use celeriac::cli::parts::{self, Health, Pidfile, ShutdownProgress};
use celeriac_protocol::Value;
use celeriac_python::bootsteps::Bootsteps;
use celeriac_python::celery_pool::CeleryPool;
use celeriac_python::control::AppCodec;
use celeriac_python::host::{Events, MainProcess};
use celeriac_python::pool::{Pool, PoolSettings};
use celeriac_python::report::Report;
use celeriac_python::signals::Signals as AppSignals;
use celeriac_results::DisabledStore;
use celeriac_worker::{Host, Parts, Shutdown, Worker};

use super::purge::Purge;
use super::setup::{Setup, app_settings, limit_store, notes, pool_kind, producer_beside};
use super::signals::{OwnSignals, Signals};
use super::user::become_user;
use super::{control, shutdown};
use crate::print::say;
use crate::python::error::Stop;
use crate::python::parse::Given;
use crate::python::{detach, failover};

/// How long the messenger outlives the main process at most, to settle the messages that it holds.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the worker to its end. `events` and `report` come from the main process, which has set up its worker.
pub async fn run(
    main: Arc<MainProcess>,
    events: Events,
    report: Value,
    given: &Given,
    mut health: Health,
    own_signals: OwnSignals,
) -> Result<ShutdownProgress, Stop> {
    let report = Report::read(&{ report }).map_err(anyhow::Error::from)?; // the braces free the raw value
    let setup = Setup::new(given, &report)?;
    let limits = limit_store(&report)?;
    become_user(&report.worker.identity)?;
    let pidfile = setup.pidfile.as_deref().map(Pidfile::acquire).transpose()?;
    setup.start_log(&report, &main)?;
    health.announce(&setup.settings.hostname)?;
    announce(given, &report)?;
    let transport = failover::transport(&report.read, &credentials(&main)).map_err(anyhow::Error::from)?;
    // Refuses an app whose priorities might run in another order on this broker than the app means.
    super::priorities::check(&report, &setup.settings, &*transport)?;
    let purged = if report.purges() { setup.settings.consumed() } else { Vec::new() };
    let purge = Purge::now_or_later(transport.clone(), purged).await.map_err(parts::Error::from)?;
    let soft_timeout = report.seconds("worker_soft_shutdown_timeout").ok().flatten().unwrap_or_default();
    let producer = Arc::new(producer_beside(&transport, &report, &credentials(&main))?);
    let app = Arc::new(app_settings(&report, &**producer.publisher().transport())?);
    app.policy.exceptions_to_preset().iter().for_each(|line| tracing::warn!("{line}"));
    let host = Host {
        installed: report.installed(),
        ends_without_broker: report.flag("broker_connection_retry") == Some(false),
        shares_database: report.shares_database,
        keeps_rejected: report.keeps_rejected(&*transport),
    };
    let worker = Worker::new(Parts {
        settings: setup.settings.clone(),
        app,
        transport,
        // Python stores the results.
        store: Arc::new(DisabledStore),
        producer: producer.clone(),
        registry: report.registry(),
        limits,
        // Whether the prefetch count follows the durations of Rust tasks. `pool_settings` has the flag for Python's.
        prefetches_by_time: false,
        host,
    });
    let worker = with_pool(worker, &report, main.clone(), events)?.revoked(report.worker.revoked.clone());
    let worker = purge.into_iter().fold(worker, Worker::step); // a bootstep, if the broker was unreachable
    let facts = &report.worker;
    let worker = AppCodec::attach(worker, &setup.settings, &report, &main).await;
    drop(setup.settings);
    // `app_signals` sends Celery's signals to the app's receivers, whereas `signals` handles those of the system.
    let app_signals = AppSignals::follow(&report.signals, main.clone(), &facts.hostname, &facts.accept);
    let worker = control::add_commands(worker, &report, &main).observer(app_signals.clone());
    health.include(main.clone()); // adds the pool's processes to the health checks
    let (worker, steps) =
        Bootsteps::attach(health.attach(worker), &report, &main, given.flag("ignore_unsupported"));
    let handle = worker.shutdown_handle();
    let signals = Signals::attach(&main, handle.clone(), worker.counters());

    let mut work = pin!(async {
        // `quiet_app` waits for a shutdown, and then tells the main process to begin no new work. Unlike `run`,
        // `run_until` requests a shutdown even if the worker fails to start.
        let running = worker.run_until(std::future::pending::<()>());
        let ended = tokio::join!(running, shutdown::quiet_app(&main, &handle)).0;
        producer.close().await;
        ended
    });
    let mut has_worker_ended = false;
    let life = async {
        let ended = work.as_mut().await;
        has_worker_ended = true;
        let ended = ended.inspect_err(|error| parts::log_failure(error));
        shutdown::notify_app(&app_signals, &ended, &handle).await;
        if let Some((statedb, revokes)) = setup.celery_statedb.as_deref().zip(steps.revokes()) {
            shutdown::save_revokes(&main, statedb, revokes).await;
        }
        ended.is_ok()
    };
    // The worker ends by itself, unless a signal forces the end, or the main process ends or hangs first.
    // An embedded worker runs inside the process of the app's tests, which must never be killed.
    let has_ended_cleanly = tokio::select! {
        biased;
        () = signals.until_forced(own_signals, &main), if !report.is_embedded() => false,
        () = main.ended() => {
            // Another worker may start at once. It finds the port free and the pidfile stale, as after Celery's death.
            drop(health);
            std::mem::forget(pidfile);
            parts::log_failure(&"the main process has ended");
            handle.request(Shutdown::Warm);
            if !has_worker_ended {
                let _ = tokio::time::timeout(SETTLE_TIMEOUT, work).await;
            }
            false
        }
        never = shutdown::kill_if_hung(&main, &handle, soft_timeout), if !report.is_embedded() => never,
        has_ended_cleanly = life => has_ended_cleanly,
    };
    let mut progress = signals.progress();
    if !has_ended_cleanly {
        progress.fail();
    }
    progress.code = steps.exit_code().unwrap_or(progress.code);
    Ok(progress)
}

/// Ends the command that waits for a detached worker, and shows the banner and the warnings of the start.
fn announce(given: &Given, report: &Report) -> Result<(), Stop> {
    if given.flag("detach") {
        detach::started().context("cannot detach from the terminal")?;
    }
    if !report.banner.is_empty() {
        say(&report.banner);
    }
    for note in notes(report) {
        tracing::warn!("{note}");
    }
    Ok(())
}

fn with_pool(
    worker: Worker,
    report: &Report,
    main: Arc<MainProcess>,
    events: Events,
) -> Result<Worker, Stop> {
    if report.uses_celery_pool() {
        let report = report.clone();
        return Ok(worker.executor(move |context| CeleryPool::start(main, &report, context)));
    }
    let settings = pool_settings(report)?;
    Ok(worker.executor(move |context| Pool::start(main, events, settings, context)))
}

/// The settings of celeriac's own pools.
pub fn pool_settings(report: &Report) -> Result<PoolSettings, Stop> {
    let alive = report.seconds("worker_proc_alive_timeout").map_err(anyhow::Error::from)?;
    let pool = &report.worker.pool;
    let unknown = || anyhow!("unknown pool {pool}; see --pool in `celeriac worker --help`");
    Ok(PoolSettings {
        kind: pool_kind(report).ok_or_else(unknown)?,
        proc_alive_timeout: alive.unwrap_or(Duration::from_secs(4)),
        max_tasks_per_child: report.worker.max_tasks_per_child,
        prefetches_by_time: report.worker.prefetch_is_open
            && report.flag("worker_disable_prefetch") != Some(true),
        reads_json: report.worker.json_is_kombus,
        floats: report.floats.clone(),
        // Since Celery 5.7, a revoke stores no result for a task that is running.
        spares_running: report.is_celery_5_7(),
    })
}

fn credentials(main: &Arc<MainProcess>) -> failover::AskApp {
    let main = main.clone();
    Arc::new(move |name| {
        let main = main.clone();
        Box::pin(async move { main.credentials(&name).await.map_err(|error| error.to_string()) })
    })
}
