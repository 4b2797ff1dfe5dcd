//! A file that is rewritten every second while the worker is live, and removed otherwise.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_worker::Probe;
use rustix::fs::{Mode, OFlags};

use super::checks::Checks;
use crate::cli::error::Error;

const INTERVAL: Duration = Duration::from_secs(1);

// The contents have one length and replace each other in place, so a reader never finds the file truncated.
pub(super) const STARTING: &str = "start\n";
pub(super) const ALIVE: &str = "alive\n";
pub(super) const READY: &str = "ready\n";

pub(super) struct LivenessFile {
    path: PathBuf,
    /// Set by `close`. A write holds the lock, so that it cannot create the file again after `close` has removed it.
    is_closed: Mutex<bool>,
}

impl LivenessFile {
    pub(super) fn create(path: PathBuf) -> Result<Self, Error> {
        write(&path, STARTING).map_err(|error| Error::file(&path, error))?;
        // The path becomes absolute, because this process changes its working directory when the app does.
        let path = std::path::absolute(&path).unwrap_or(path);
        Ok(LivenessFile { path, is_closed: Mutex::new(false) })
    }

    /// Updates the file every second, and logs the first of consecutive failures. Never returns.
    pub(super) async fn keep_fresh(self: Arc<Self>, checks: Arc<Checks>) {
        let mut has_failed = false;
        loop {
            tokio::time::sleep(INTERVAL).await;
            let (file, content) = (self.clone(), content(&checks));
            // A slow disk must not block the event loop.
            let updated = tokio::task::spawn_blocking(move || file.update(content)).await;
            let error = updated.ok().and_then(Result::err);
            if let Some(error) = &error
                && !has_failed
            {
                tracing::error!("Cannot write the liveness file {}: {error}", self.path.display());
            }
            has_failed = error.is_some();
        }
    }

    /// Removes the file for good.
    pub(super) fn close(&self) {
        *lock(&self.is_closed) = true;
        self.remove();
    }

    fn update(&self, content: Option<&str>) -> io::Result<()> {
        let is_closed = lock(&self.is_closed);
        match content {
            _ if *is_closed => {}
            Some(content) => write(&self.path, content)?,
            None => self.remove(),
        }
        Ok(())
    }

    fn remove(&self) {
        let _ = fs::remove_file(&self.path); // if it stays, it fails the probe by its age
    }
}

/// Opens a regular file. The path may be in a shared folder: a link is not followed, and a pipe does not block.
pub(super) fn open(path: &Path, access: OFlags) -> io::Result<File> {
    let flags = access | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(path, flags, Mode::from_raw_mode(0o644))?);
    if file.metadata()?.is_file() { Ok(file) } else { Err(io::Error::other("not a regular file")) }
}

/// The text for the file, or `None` to remove it. `ALIVE` means that the worker has started, but is not ready.
fn content(checks: &Checks) -> Option<&'static str> {
    let passes = |probe| checks.check(probe).is_ok();
    passes(Probe::Live).then(|| match (passes(Probe::Startup), passes(Probe::Ready)) {
        (false, _) => STARTING,
        (true, false) => ALIVE,
        (true, true) => READY,
    })
}

/// Opens the file each time, because a cleaner of temporary folders may have removed it.
fn write(path: &Path, content: &str) -> io::Result<()> {
    let mut file = open(path, OFlags::WRONLY | OFlags::CREATE)?;
    file.write_all(content.as_bytes())?;
    file.set_len(content.len() as u64)
}
