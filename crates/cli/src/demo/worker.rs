//! A worker process of the demo.

use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use anyhow::Result;
use celeriac::Shutdown;
use celeriac::cli::parts::{self, Level, Lines};

use super::app::app;

/// Runs a worker until standard input ends, which happens when the process that started this one ends.
pub fn run(dir: &Path, name: &str, is_monitored: bool) -> Result<ExitCode> {
    let app = app(dir, is_monitored)?;
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let mut settings = app.settings().clone();
    settings.hostname = name.to_owned();
    settings.concurrency = if is_monitored { 4 } else { cores.div_ceil(2) };
    tracing::subscriber::set_global_default(Lines::new(Level::Info, pass_on))?;
    let worker = app.worker_with(settings);
    let shutdown = worker.shutdown_handle();
    let is_abandoned = Arc::new(AtomicBool::new(false));
    let abandon = is_abandoned.clone();
    super::workers::at_end_of_input(move || {
        abandon.store(true, Ordering::Relaxed);
        shutdown.request(Shutdown::Cold);
    });
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let done = runtime.block_on(worker.run());
    runtime.shutdown_background();
    // The demo removes the folder too, unless it was killed.
    if is_abandoned.load(Ordering::Relaxed) {
        let _ = std::fs::remove_dir_all(dir);
    }
    done?;
    Ok(ExitCode::SUCCESS)
}

/// Passes the log lines about the cluster to the demo.
fn pass_on(event: &tracing::Event<'_>) {
    if !["::cluster::", "::ready"].iter().any(|module| event.metadata().target().contains(module)) {
        return;
    }
    let line = parts::text(event);
    if ["mingle: all alone", "mingle: sync with", "mingle: the broker", "missed heartbeat", " ready."]
        .iter()
        .any(|part| line.contains(part))
    {
        let _ = writeln!(io::stdout(), "{line}"); // the demo may have been killed
    }
}
