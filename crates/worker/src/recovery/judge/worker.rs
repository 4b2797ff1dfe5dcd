//! What the judge knows of one worker, and what that worker's silence means for each of its *records*, the entries of
//! the recovery log that say which tasks it runs. A *pulse* is the time between two of its heartbeats. A record is
//! `Open` while its task runs, and `Abandoned` if the task will get no outcome. A *draining* worker is shutting down.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::shared::recovery_log::entry::{Early, Heartbeat, Record, State, Task, pulse};

/// The silence after which a redelivered task starts if `celeriac_lost_after` is off.
const DEFAULT_MAX_SILENCE: Duration = Duration::from_secs(60);
/// How much longer the verdict waits if the early task had only just started. If its acknowledgement was lost, its
/// message has returned by then.
const RETURN: Duration = Duration::from_secs(10);
/// For how many seconds a record is kept that needs no verdict, and one whose verdict cannot be carried out.
pub(super) const KEPT: u64 = 900;
pub(super) const RETRIED: u64 = 86_400;
/// How often a verdict is tried again at least, which takes about half an hour.
pub(super) const MIN_RETRIES: u32 = 10;

/// Whether the log would show the end of a task.
#[derive(Debug, PartialEq)]
pub(in crate::recovery) enum Evidence {
    Complete,
    /// It would if the broker still has this *mark*, a token that a restart of the broker erases.
    IfMarked(String),
    Incomplete,
}

pub(super) struct Worker {
    pub(super) records: BTreeMap<u64, Held>,
    pub(super) heartbeat: Option<Heartbeat>,
    /// The tag of that heartbeat, while it stays in the log for the next judge.
    pub(super) heartbeat_tag: Option<u64>,
    /// When its last entry was read.
    pub(super) heard: Instant,
    /// The silence so far, and up to when it is counted.
    pub(super) silence: Duration,
    pub(super) counted: Instant,
    /// Whether its process is known to have ended.
    pub(super) is_gone: bool,
    /// Whether its process was seen alive while it was silent, so that it could not reach the log.
    pub(super) was_cut_off: bool,
    /// Whether the broker has refused an entry of the judge since this worker's last one.
    pub(super) was_refused: bool,
}

/// A record that the judge holds unacknowledged.
pub(super) struct Held {
    pub(super) tag: u64,
    pub(super) record: Record,
    /// The earliest time for its verdict; `None` while that is carried out.
    pub(super) verdict_at: Option<Instant>,
    pub(super) attempts: u32,
}

impl Worker {
    pub(super) fn new(now: Instant) -> Self {
        Worker {
            records: BTreeMap::new(),
            heartbeat: None,
            heartbeat_tag: None,
            heard: now,
            silence: Duration::ZERO,
            counted: now,
            is_gone: false,
            was_cut_off: false,
            was_refused: false,
        }
    }

    pub(super) fn is_draining(&self) -> bool {
        self.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.is_draining)
    }

    pub(super) fn may_live(&self, record: &Record) -> bool {
        !self.is_gone && self.silence < max_silence(record)
    }

    /// Whether this worker explains a redelivery of the call without a death: it has given the message back, was
    /// shutting down, or has the first run and may still live. A `call` is a hash that all deliveries of a task share.
    pub(super) fn has_returned(&self, call: &String) -> bool {
        self.records.values().any(|Held { record, .. }| match &record.task {
            Task::Returned(calls) => calls.contains(call),
            Task::Late(late) if late.call == *call && record.state == State::Open => {
                // A record with `reply_to` is a question to the judge, so its task has not started yet.
                // `deaths` counts the workers that have died with the task before.
                let is_first_run = late.deaths == 0 && late.reply_to.is_none();
                self.is_draining() || (is_first_run && self.may_live(record))
            }
            Task::Late(_) | Task::Early(_) => false,
        })
    }

    pub(super) fn evidence(&self, record: &Record) -> Evidence {
        match (&record.task, &self.heartbeat) {
            // The worker has said itself that the task gets no outcome.
            _ if record.state == State::Abandoned => Evidence::Complete,
            // The worker may have been unable to write the task's end.
            _ if self.was_refused || (self.is_gone && self.was_cut_off) => Evidence::Incomplete,
            (_, Some(Heartbeat { mark: Some(mark), .. })) => Evidence::IfMarked(mark.clone()),
            // A restart of the broker has erased the heartbeat. Records lack `needs` only in releases
            // before 0.4.0, whose judges keep no heartbeats, so that a missing one proves nothing.
            (Task::Early(Early { needs: Some(_), .. }), None) => Evidence::Incomplete,
            _ => Evidence::Complete,
        }
    }

    /// Whether its early task has to fail.
    pub(super) fn has_lost(&self, record: &Record) -> bool {
        let (lost_after, silence) = (lost_after(record), self.silence.saturating_sub(grace(record)));
        // A clone of a machine looks like the same machine, but lacks its processes. So even a worker that looks gone
        // has to miss a heartbeat.
        record.state == State::Abandoned
            || (self.is_gone && silence > pulse(lost_after))
            || lost_after.is_some_and(|limit| silence >= limit)
    }

    pub(super) fn awaits_verdict(&self, held: &Held, now: Instant) -> bool {
        matches!((&held.record.task, held.verdict_at), (Task::Early(_), Some(at)) if at <= now)
            && self.has_lost(&held.record)
    }

    /// Whether the judge needs a *tick*, an entry to itself, on whose return it counts silences and passes verdicts.
    pub(super) fn needs_tick(&self, held: &Held, now: Instant) -> bool {
        let pulse = pulse(lost_after(&held.record));
        let is_undecided = held.record.state == State::Open && self.silence < max_silence(&held.record);
        let has_missed_heartbeat = now - self.heard > pulse * 3 / 2;
        let is_count_due = now - self.counted >= pulse / 2;
        (is_undecided && has_missed_heartbeat && is_count_due) || self.awaits_verdict(held, now)
    }

    pub(super) fn has_expired(&self, Held { record, attempts, .. }: &Held, wall: u64) -> bool {
        let age = wall.saturating_sub(record.written);
        if matches!(record.task, Task::Early(_)) && self.has_lost(record) {
            // Age alone is not enough: the next judge may start weeks later, and before its result store is up.
            return age > RETRIED && *attempts > MIN_RETRIES;
        }
        age > KEPT && (record.state != State::Open || self.silence >= max_silence(record))
    }
}

/// The silence after which the record's worker counts as dead, at least a second. `dead_after` has it if the record's
/// `lost_after` is only the shorter wait of a redelivered task.
pub(super) fn lost_after(record: &Record) -> Option<Duration> {
    record.dead_after.or(record.lost_after).map(|millis| Duration::from_millis(millis.max(1000)))
}

/// The silence after which nothing more is to be learned about a record by waiting.
fn max_silence(record: &Record) -> Duration {
    lost_after(record).unwrap_or(DEFAULT_MAX_SILENCE) + grace(record)
}

fn grace(record: &Record) -> Duration {
    if matches!(record.task, Task::Early(Early { is_young: true, .. })) { RETURN } else { Duration::ZERO }
}
