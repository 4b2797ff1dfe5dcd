//! What the worker of a Python app does from the request of a shutdown to the exit of its main process.

use std::time::Duration;

use celeriac::cli::parts::CRITICAL;
use celeriac_python::host::{MainProcess, Signal};
use celeriac_python::signals::Signals as AppSignals;
use celeriac_worker::{Revokes, Shutdown, ShutdownHandle, WorkerError};
use tokio::time::{sleep, timeout};

/// How long the main process may take for one request in a cold shutdown.
const HANG_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits for a shutdown, then tells the main process to begin no new work.
pub async fn quiet_app(main: &MainProcess, shutdown: &ShutdownHandle) {
    shutdown.reached(Shutdown::Warm).await;
    main.quiet().await;
}

/// Sends the signal `worker_shutdown` to the app, and waits for its receivers.
///
/// Celery's worker does not send it after a cold shutdown (`celery/worker/worker.py`).
pub async fn notify_app(
    app_signals: &AppSignals,
    ended: &Result<(), WorkerError>,
    shutdown: &ShutdownHandle,
) {
    if ended.is_err() || shutdown.current() == Shutdown::Warm {
        app_signals.shut_down().await;
    }
    app_signals.settled().await;
}

/// Kills a main process that hangs in a cold shutdown, once `soft_timeout` is over. A warm shutdown never kills it.
pub async fn kill_if_hung(main: &MainProcess, shutdown: &ShutdownHandle, soft_timeout: Duration) -> ! {
    shutdown.reached(Shutdown::Cold).await;
    let _ = timeout(soft_timeout, shutdown.reached(Shutdown::Now)).await;
    while timeout(HANG_TIMEOUT, main.ping()).await.is_ok() {
        sleep(HANG_TIMEOUT / 10).await;
    }
    let seconds = HANG_TIMEOUT.as_secs();
    tracing::error!(target: CRITICAL, "The main process has not answered for {seconds} s; killing it");
    main.kill(Signal::KILL);
    std::future::pending().await
}

/// Writes the revoked tasks to Celery's own statedb, for the case that Celery's worker runs the app next.
pub async fn save_revokes(main: &MainProcess, statedb: &str, revokes: &Revokes) {
    if let Err(error) = main.keep_revoked(statedb, &revokes.all()).await {
        tracing::error!("Cannot save the revoked tasks to {statedb}: {error}");
    }
}
