//! What the judge knows of one worker, and what that worker's silence means for each of its records.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::shared::recovery_log::entry::{Early, Heartbeat, Record, State, Task, pulse};

/// The silence after which a redelivered task starts if `celeriac_lost_after` is off.
const PATIENCE: Duration = Duration::from_secs(60);
/// How much longer the verdict on a young task waits. If its acknowledgement was lost, its message has returned by then.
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
    /// It would if the broker still has this mark.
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
    pub(super) is_gone: bool,
    /// Whether its process was seen while it was silent.
    pub(super) was_cut_off: bool,
    /// Whether the broker has refused entries meanwhile.
    pub(super) was_refused: bool,
}

pub(super) struct Held {
    pub(super) tag: u64,
    pub(super) record: Record,
    /// The earliest time for its verdict; `None` while that is carried out.
    pub(super) verdict_at: Option<Instant>,
    pub(super) attempts: u32,
}

impl Worker {
    pub(super) fn is_draining(&self) -> bool {
        self.heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.is_draining)
    }

    pub(super) fn may_live(&self, record: &Record) -> bool {
        !self.is_gone && self.silence < patience(record)
    }

    /// Whether it explains a redelivery without a death. A kill during a shutdown is a deploy.
    pub(super) fn has_returned(&self, call: &String) -> bool {
        self.records.values().any(|Held { record, .. }| match &record.task {
            Task::Returned(calls) => calls.contains(call),
            Task::Late(late) if late.call == *call && record.state == State::Open => {
                let is_first_run = late.deaths == 0 && late.reply_to.is_none();
                self.is_draining() || is_first_run && self.may_live(record)
            }
            Task::Late(_) | Task::Early(_) => false,
        })
    }

    pub(super) fn evidence(&self, record: &Record) -> Evidence {
        match (&record.task, &self.heartbeat) {
            _ if record.state == State::Abandoned => Evidence::Complete,
            _ if self.was_refused || self.is_gone && self.was_cut_off => Evidence::Incomplete,
            (_, Some(Heartbeat { mark: Some(mark), .. })) => Evidence::IfMarked(mark.clone()),
            (Task::Early(Early { needs: Some(_), .. }), None) => Evidence::Incomplete,
            _ => Evidence::Complete,
        }
    }

    /// Whether its early task has to fail.
    pub(super) fn has_lost(&self, record: &Record) -> bool {
        let (lost_after, silence) = (lost_after(record), self.silence.saturating_sub(grace(record)));
        // A machine and its clone have the same place, so even a worker that is gone has to miss a heartbeat.
        record.state == State::Abandoned
            || self.is_gone && silence > pulse(lost_after)
            || lost_after.is_some_and(|limit| silence >= limit)
    }

    pub(super) fn awaits_verdict(&self, held: &Held, now: Instant) -> bool {
        matches!((&held.record.task, held.verdict_at), (Task::Early(_), Some(at)) if at <= now)
            && self.has_lost(&held.record)
    }

    pub(super) fn needs_tick(&self, held: &Held, now: Instant) -> bool {
        let pulse = pulse(lost_after(&held.record));
        let is_undecided = held.record.state == State::Open && self.silence < patience(&held.record);
        is_undecided && now - self.heard > pulse * 3 / 2 && now - self.counted >= pulse / 2
            || self.awaits_verdict(held, now)
    }

    pub(super) fn has_expired(&self, Held { record, attempts, .. }: &Held, wall: u64) -> bool {
        let age = wall.saturating_sub(record.written);
        if matches!(record.task, Task::Early(_)) && self.has_lost(record) {
            // The next worker may start weeks later, and its store a little after it.
            return age > RETRIED && *attempts > MIN_RETRIES;
        }
        age > KEPT && (record.state != State::Open || self.silence >= patience(record))
    }
}

pub(super) fn lost_after(record: &Record) -> Option<Duration> {
    record.dead_after.or(record.lost_after).map(|millis| Duration::from_millis(millis.max(1000)))
}

/// The silence after which nothing more is to be learned about a record by waiting.
fn patience(record: &Record) -> Duration {
    lost_after(record).unwrap_or(PATIENCE) + grace(record)
}

fn grace(record: &Record) -> Duration {
    if matches!(record.task, Task::Early(Early { is_young: true, .. })) { RETURN } else { Duration::ZERO }
}
