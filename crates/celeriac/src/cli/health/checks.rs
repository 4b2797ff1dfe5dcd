//! What the endpoint and the liveness file ask: a worker, a scheduler, or a worker with a scheduler.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use celeriac_worker::{Monitor, Probe};
use futures_util::future::BoxFuture;

use super::beat::BeatHealth;

/// Returns further metrics, as text.
pub(super) type MoreMetrics = Box<dyn Fn() -> BoxFuture<'static, String> + Send + Sync>;

pub(super) enum Checks {
    /// A worker, with the metrics of its embedded scheduler. The scheduler fails no check: a restart would kill tasks.
    Worker(Arc<Monitor>, OnceLock<MoreMetrics>),
    /// A scheduler alone, with the liveness timeout.
    Beat(Arc<BeatHealth>, Duration),
}

impl Checks {
    pub(super) fn check(&self, probe: Probe) -> Result<(), String> {
        match self {
            Checks::Worker(monitor, _) => monitor.check(probe),
            Checks::Beat(beat, timeout) => beat.check(probe, *timeout),
        }
    }

    pub(super) async fn metrics(&self) -> String {
        match self {
            Checks::Worker(monitor, more) => match more.get() {
                Some(more) => monitor.metrics().await + &more().await,
                None => monitor.metrics().await,
            },
            Checks::Beat(beat, _) => beat.metrics(),
        }
    }
}
