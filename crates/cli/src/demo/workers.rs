//! Starts and stops the worker processes of the demo. None of them outlives this process.

use std::io::Read;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::process::{Child, Command};

/// How long a worker may take to end before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts this program as one of the demo's workers.
pub fn spawn(command: &str, dir: &Path, arguments: &[&str]) -> Result<Child> {
    let mut worker = Command::new(std::env::current_exe()?);
    worker.arg(command).arg(dir).args(arguments);
    // Celery warns about running as root, because others may send harmful tasks. Nobody else can send tasks
    // here.
    worker.env("C_FORCE_ROOT", "1");
    // A Python worker caches bytecode there, and the demo leaves nothing behind.
    worker.env("TMPDIR", dir);
    worker.stdin(Stdio::piped()).stdout(Stdio::piped()).process_group(0).kill_on_drop(true);
    worker.spawn().context("cannot start a worker")
}

/// In a worker: calls a function when the process that started it has ended or has closed the pipe.
pub fn at_end_of_input(then: impl FnOnce() + Send + 'static) {
    thread::spawn(move || {
        let _ = std::io::stdin().read_to_end(&mut Vec::new());
        then();
    });
}

/// Ends a worker and waits for it.
pub async fn end(worker: &mut Child) {
    drop(worker.stdin.take());
    if tokio::time::timeout(STOP_TIMEOUT, worker.wait()).await.is_err() {
        let _ = worker.kill().await;
    }
}

/// Waits for a worker without closing its pipe, as [`Child::wait`] would.
pub async fn wait(child: &mut Child) -> std::io::Result<ExitStatus> {
    let pipe = child.stdin.take();
    let status = child.wait().await;
    child.stdin = pipe;
    status
}
