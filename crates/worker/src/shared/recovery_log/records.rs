//! Tracks which of this worker's tasks the recovery log knows, and what the log has yet to learn about them.
//!
//! | term | meaning |
//! |---|---|
//! | open record | says that a task runs here. It has a serial number. |
//! | heartbeat | a worker's periodic message to the log, which lists the serial numbers of its open records |
//! | closing | tells the log that a record is void: by a heartbeat that does not list it, or by a blank |
//! | blank | an empty record with the same serial number. It is shorter than a heartbeat that lists many others. |
//! | leftover | the record of a late task that has succeeded. It fails nothing, so its closing waits for the next heartbeat. |

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::entry::{Heartbeat, State};
use crate::request::{End, RequestInfo};

/// How often a record is written again. The judge holds it unacknowledged, which RabbitMQ allows for 30 minutes.
pub(crate) const RENEWAL: Duration = Duration::from_secs(300);
/// For so long, an early task has only a transient record. It then gets one that survives a restart of the broker.
pub(crate) const YOUTH: Duration = Duration::from_millis(600);
/// The size of a blank. The unit is the space that one serial number takes in a heartbeat.
const BLANK: usize = 100;
/// The size of a heartbeat that lists none, in the same unit.
const EMPTY_HEARTBEAT: usize = 64;
/// The most closings that are told one by one.
const MAX_BLANKS: usize = 128;

/// The records that are open, or whose last state is not written yet.
#[derive(Default)]
pub(crate) struct Records {
    by_serial: BTreeMap<u64, Own>,
    newest: u64,
    /// The number of heartbeats so far.
    heartbeats: u64,
    /// Counts the closings. The writer compares it with the count at its last write, to see whether the log is behind.
    pub(crate) closings: u64,
    pub(crate) has_leftovers: bool,
    /// The records that were closed last. Each has raised `closings` by one.
    closed: VecDeque<u64>,
}

struct Own {
    info: Arc<RequestInfo>,
    /// The state that the log has, and when the record needs its renewal. `None` if it has to be written now.
    written: Option<(State, Instant)>,
    /// Whether the task has stored a checkpoint, and whether it has met RabbitMQ's `consumer_timeout`, as of the last
    /// update. Both affect the record, so a change has it written again.
    facts: [bool; 2],
}

pub(crate) fn is_leftover(info: &RequestInfo) -> bool {
    info.policy.acks_late && info.progress.has_succeeded() && info.progress.end() == Some(End::Orderly)
}

impl Records {
    /// Opens a record, and returns its serial number. With `lasts`, the caller writes the record itself, and
    /// [`update`](Self::update) returns it only after that time.
    pub(crate) fn open(&mut self, info: Arc<RequestInfo>, lasts: Option<Duration>) -> u64 {
        info.progress.set_recorded(true);
        self.newest += 1;
        let written = lasts.map(|lasts| (State::Open, Instant::now() + lasts));
        self.by_serial.insert(self.newest, Own { info, written, facts: [false; 2] });
        self.newest
    }

    /// Takes a serial number for a record that is written once and not tracked here.
    pub(crate) fn serial(&mut self) -> u64 {
        self.newest += 1;
        self.newest
    }

    pub(crate) fn close(&mut self, serial: u64) {
        if let Some(own) = self.by_serial.remove(&serial) {
            own.info.progress.set_recorded(false);
            self.note_closed(serial);
        }
    }

    fn note_closed(&mut self, serial: u64) {
        self.closings += 1;
        self.closed.push_back(serial);
        self.closed.drain(..self.closed.len().saturating_sub(MAX_BLANKS));
    }

    /// Notes a closing that no blank can express, so that [`closed_since`](Self::closed_since) returns `None`.
    fn require_heartbeat(&mut self) {
        self.closings += 1;
        self.closed.clear();
    }

    /// The records that were closed since this count of closings, if blanks for them are shorter than a heartbeat.
    pub(crate) fn closed_since(&self, closings: u64) -> Option<Vec<u64>> {
        let count = usize::try_from(self.closings - closings).ok()?;
        let first = self.closed.len().checked_sub(count)?;
        (count * BLANK <= self.by_serial.len() + EMPTY_HEARTBEAT)
            .then(|| self.closed.range(first..).copied().collect())
    }

    /// Whether so few records are open that their list at most doubles the size of a heartbeat.
    pub(crate) fn are_few(&self) -> bool {
        self.by_serial.len() <= EMPTY_HEARTBEAT
    }

    /// Whether the log needs no further heartbeat.
    pub(crate) fn is_empty(&self) -> bool {
        self.by_serial.is_empty() && !self.has_leftovers
    }

    /// Closes the records that the log no longer needs, and returns those to write, with their serial numbers.
    pub(crate) fn update(&mut self) -> Vec<(u64, State, Arc<RequestInfo>)> {
        let (mut due, mut closed, now) = (Vec::new(), Vec::new(), Instant::now());
        self.by_serial.retain(|serial, Own { info, written, facts }| {
            let current = [info.progress.has_advanced(), info.progress.has_timed_out()];
            if std::mem::replace(facts, current) != current {
                *written = None;
            }
            let state = match info.progress.end() {
                // A *spared* task is an early one that still runs, but may have sent its retry. No other worker may
                // fail it, so its record is closed as after an orderly end.
                None if !info.progress.is_spared() => State::Open,
                None | Some(End::Orderly) => {
                    self.has_leftovers |= is_leftover(info);
                    closed.extend((!is_leftover(info)).then_some(*serial));
                    return false;
                }
                // The task gets no outcome here; or it has finished, but its message is delivered again.
                Some(End::Abandoned) => State::Abandoned,
                Some(End::Unacknowledged) => State::Finished,
            };
            let is_known = written.is_some_and(|(known, at)| known == state && now < at);
            due.extend((!is_known).then(|| (*serial, state, info.clone())));
            // A record with a final state stays until the log has that state.
            let stays = state == State::Open || !is_known;
            closed.extend((!stays).then_some(*serial));
            stays
        });
        closed.into_iter().for_each(|serial| self.note_closed(serial));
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
        if self.newest > 0 {
            self.require_heartbeat();
        }
    }

    pub(crate) fn heartbeat(&mut self, worker: &str) -> Heartbeat {
        self.heartbeats += 1;
        if std::mem::take(&mut self.has_leftovers) {
            self.require_heartbeat();
        }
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
