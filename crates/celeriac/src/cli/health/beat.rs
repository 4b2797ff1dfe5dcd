//! The health and the metrics of a scheduler.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_beat::time::{now, seconds};
use celeriac_beat::{EntryStatus, Role, Status};
use celeriac_broker::lock::lock;
use celeriac_worker::{Exposition, Probe};
use tokio::time::Instant;

/// A metric of each entry, that is, periodic task: whether it is a counter, its name, its description, its value.
type Metric = (bool, &'static str, &'static str, fn(&EntryStatus) -> Option<f64>);

#[rustfmt::skip]
const METRICS: [Metric; 7] = [
    (false, "celeriac_beat_entry_lateness_seconds", "How late the next run is if it is overdue, otherwise how late the last run was.",
        |entry| Some(seconds(entry.lateness(now())))),
    (false, "celeriac_beat_entry_last_run_timestamp_seconds", "When the last run was sent.", |entry| entry.last.map(seconds)),
    (false, "celeriac_beat_entry_next_run_timestamp_seconds", "When the next run is due.", |entry| entry.next.map(seconds)),
    (true, "celeriac_beat_entry_runs_total", "Runs that were sent.", |entry| Some(entry.runs as f64)),
    (true, "celeriac_beat_entry_missed_total", "Runs that were not sent.", |entry| Some(entry.missed as f64)),
    (false, "celeriac_beat_entry_paused", "Whether the periodic task is paused.", |entry| Some(u8::from(entry.is_paused).into())),
    (false, "celeriac_beat_entry_failing", "Whether the last attempt to send the periodic task failed.", |entry| Some(u8::from(entry.is_failing).into())),
];

/// A scheduler, as health checks and metrics see it.
pub struct BeatHealth {
    status: Arc<Status>,
    /// Since when the Python app's main process has not responded. Always `None` in a Rust program.
    silent_since: Mutex<Option<Instant>>,
}

impl BeatHealth {
    /// Reads from this status.
    pub fn new(status: Arc<Status>) -> Self {
        BeatHealth { status, silent_since: Mutex::default() }
    }

    /// The scheduler's messenger calls this when the main process stops responding, and when it responds again.
    pub fn set_responding(&self, responds: bool) {
        *lock(&self.silent_since) = (!responds).then(Instant::now);
    }

    /// Answers a probe. An outage of the broker fails only readiness, because a restart would not repair it. A process
    /// that does not respond also fails liveness, after `liveness_timeout`.
    pub(super) fn check(&self, probe: Probe, liveness_timeout: Duration) -> Result<(), String> {
        let silence = lock(&self.silent_since).map(|since| since.elapsed());
        match (probe, silence) {
            (Probe::Live, Some(silence)) if silence < liveness_timeout => Ok(()),
            (Probe::Live | Probe::Ready, Some(_)) => Err("the app's process does not respond".to_owned()),
            (Probe::Ready, None) if self.status.role() == Role::Connecting => Err("connecting".to_owned()),
            _ => Ok(()),
        }
    }

    /// All metrics in the text format of Prometheus. Only a leader has those of the entries.
    pub fn metrics(&self) -> String {
        let (mut out, role, entries) = (Exposition::default(), self.status.role(), self.status.entries());
        out.gauge("celeriac_beat_ready", "Whether the scheduler leads or stands by.")
            .value(u8::from(role != Role::Connecting));
        out.gauge("celeriac_beat_leader", "Whether the scheduler sends the tasks.")
            .value(u8::from(matches!(role, Role::Leader | Role::Standalone)));
        for (is_counter, name, help, value) in METRICS {
            let out = if is_counter { out.counter(name, help) } else { out.gauge(name, help) };
            for (name, entry) in &entries {
                value(entry).inspect(|value| out.sample(&[("entry", name)], value));
            }
        }
        out.finish()
    }
}
