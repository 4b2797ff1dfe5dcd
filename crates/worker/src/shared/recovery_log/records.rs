//! Which of this worker's tasks the log knows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::entry::{Heartbeat, State};
use crate::request::{End, RequestInfo};

/// How often a record is written again. The judge holds it unacknowledged, which RabbitMQ allows for 30 minutes.
pub(crate) const RENEWAL: Duration = Duration::from_secs(300);

/// The records that are open, or whose last state is not written yet.
#[derive(Default)]
pub(crate) struct Records {
    by_serial: BTreeMap<u64, Own>,
    newest: u64,
    heartbeats: u64,
    /// Grows whenever the log may have a record that is closed here.
    pub(crate) closings: u64,
    /// The same for late tasks that have succeeded. Their records fail nothing, so they wait for the next pulse.
    pub(crate) has_leftovers: bool,
}

struct Own {
    info: Arc<RequestInfo>,
    /// What the log has, and when that needs its renewal.
    written: Option<(State, Instant)>,
    /// Whether its task is known to have stored a checkpoint.
    has_advanced: bool,
}

/// Whether this is a late task that has succeeded and is acknowledged.
pub(crate) fn is_leftover(info: &RequestInfo) -> bool {
    info.policy.acks_late && info.progress.has_succeeded() && info.progress.end() == Some(End::Orderly)
}

impl Records {
    /// Opens a record, and returns its serial number. `is_written` says that the caller writes it.
    pub(crate) fn open(&mut self, info: Arc<RequestInfo>, is_written: bool) -> u64 {
        info.progress.set_recorded(true);
        self.newest += 1;
        let written = is_written.then(|| (State::Open, Instant::now() + RENEWAL));
        self.by_serial.insert(self.newest, Own { info, written, has_advanced: false });
        self.newest
    }

    /// The serial number of a record that is never open.
    pub(crate) fn serial(&mut self) -> u64 {
        self.newest += 1;
        self.newest
    }

    pub(crate) fn close(&mut self, serial: u64) {
        if let Some(own) = self.by_serial.remove(&serial) {
            own.info.progress.set_recorded(false);
            self.closings += 1;
        }
    }

    /// Whether the log needs no further pulse.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_serial.is_empty() && !self.has_leftovers
    }

    /// Closes the records of which the log needs no more, and returns those that have to be written.
    pub(crate) fn update(&mut self) -> Vec<(u64, State, Arc<RequestInfo>)> {
        let (mut due, before) = (Vec::new(), self.by_serial.len());
        let (mut acknowledged, now) = (0, Instant::now());
        self.by_serial.retain(|serial, Own { info, written, has_advanced }| {
            if info.progress.has_advanced() && !std::mem::replace(has_advanced, true) {
                *written = None;
            }
            let state = match info.progress.end() {
                None => State::Open,
                Some(End::Orderly) => {
                    acknowledged += usize::from(is_leftover(info));
                    return false;
                }
                Some(End::Abandoned) => State::Abandoned,
                Some(End::Unacknowledged) => State::Finished,
            };
            let is_known = written.is_some_and(|(known, at)| known == state && now < at);
            due.extend((!is_known).then(|| (*serial, state, info.clone())));
            state == State::Open || !is_known
        });
        self.closings += u64::from(self.by_serial.len() + acknowledged < before);
        self.has_leftovers |= acknowledged > 0;
        due
    }

    pub(crate) fn written(&mut self, serial: u64, state: State) {
        if let Some(own) = self.by_serial.get_mut(&serial) {
            own.written = Some((state, Instant::now() + RENEWAL));
        }
    }

    /// Has everything written again: a broker that restarts may lose both entries and their acknowledgements.
    pub(crate) fn doubt(&mut self) {
        self.by_serial.values_mut().for_each(|own| own.written = None);
        self.closings += u64::from(self.newest > 0);
    }

    pub(crate) fn heartbeat(&mut self, worker: &str) -> Heartbeat {
        self.heartbeats += 1;
        self.closings += u64::from(std::mem::take(&mut self.has_leftovers));
        let open = self.by_serial.keys().copied().collect();
        Heartbeat {
            worker: worker.to_owned(),
            number: self.heartbeats,
            newest: self.newest,
            open,
            ..Heartbeat::default()
        }
    }
}
