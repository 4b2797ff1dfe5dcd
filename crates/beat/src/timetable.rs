//! The decisions of a leader, without I/O and without a clock.
//!
//! Each entry (periodic task) has a record in the broker's ledger. When the entry is due, it gets a [`Step`]: what to
//! do, and the new record. An external schedule is a custom one of the app, which has to be asked whether it is due.
//! A version is the set of instances with identical entries, and a form is one version's definition of an entry.
//!
//! ```text
//!  load ─▶ waiting ── take_due ─▶ Ask ── answer ─┬─▶ Send ── fail ─▶ Store
//!            ▲            └──────────────────────┴─▶ Store     │
//!            └──── finish: the broker has the record; postpone: try again ─┘
//! ```
//!
//! A record changes only by `finish`. So a step may be dropped at any time, and the next `load` starts over.

mod backup;
mod decide;
mod load;
mod namesakes;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use celeriac_broker::ledger::Change;

use self::backup::Backup;
use self::decide::Decision;
pub(crate) use self::decide::{Action, Step};
pub use self::decide::{Answer, Rules};
use crate::entry::{Entry, digest};
use crate::rows::{ALIVE, Record, Version};
use crate::schedule::Schedule;
use crate::time::{SECOND, Time};

/// The first and the longest pause before a run that could not be sent is tried again.
const RETRY: (i64, i64) = (SECOND / 2, 16 * SECOND);
/// The longest error that is stored, in characters.
const MAX_ERROR: usize = 500;

/// The entries of one version of a schedule, and what the broker knows of them.
pub(crate) struct Timetable {
    /// This instance's copy of the ledger.
    pub backup: Backup,
    slots: Vec<Slot>,
    rules: Rules,
    started: Time,
    version: String,
    /// The time of each entry's next step, with the entry's index. An entry is absent while its step is under way.
    waiting: BTreeSet<(Time, usize)>,
    versions: usize,
    /// When this version must say again that it runs.
    next_alive: Time,
    next_look: Time,
    /// The latest time since the last `load`. It reveals a clock that is set back.
    clock: Time,
}

/// An entry with its state. It has nothing to do with the slots of a worker.
struct Slot {
    entry: Entry,
    id: String,
    /// A hash of the entry's name and destination, which all its forms share.
    identity: String,
    /// `None` before the first `load`.
    record: Option<Record>,
    /// When an external schedule is asked next.
    ask_at: Time,
    /// After a postponed step: when it is tried again, and the pause until then.
    retry: Option<(Time, i64)>,
    /// Whether another form of the entry runs in another version.
    has_rival: bool,
}

impl Timetable {
    pub(crate) fn new(app: &str, entries: Vec<Entry>, rules: Rules, started: Time) -> Self {
        let slot = |entry: Entry| Slot {
            id: entry.id(app),
            identity: entry.identity(),
            entry,
            record: None,
            ask_at: started,
            retry: None,
            has_rival: false,
        };
        let slots: Vec<_> = entries.into_iter().map(slot).collect();
        let version = digest(slots.iter().map(|slot| slot.id.as_str()).collect::<BTreeSet<_>>());
        Timetable {
            backup: Backup::default(),
            slots,
            rules,
            started,
            version,
            waiting: BTreeSet::new(),
            versions: 1,
            next_alive: started,
            next_look: Time::MAX,
            clock: started,
        }
    }

    /// The same in all instances with the same entries.
    pub(crate) fn version(&self) -> &str {
        &self.version
    }

    /// The number of versions that ran at the last `load`, with this one.
    pub(crate) fn versions(&self) -> usize {
        self.versions
    }

    /// The record of each entry, in their order; none before the first `load`.
    pub(crate) fn records(&self) -> impl Iterator<Item = &Record> {
        self.slots.iter().filter_map(|slot| slot.record.as_ref())
    }

    /// The earliest next run of this version's entries, according to the backup; `None` if the backup lacks an entry.
    pub(crate) fn next_in_backup(&self) -> Option<Time> {
        let next = |slot: &Slot| Some(Record::read(&self.backup.rows, &slot.id)?.next.unwrap_or(Time::MAX));
        self.slots.iter().map(next).min().unwrap_or(Some(Time::MAX))
    }

    /// When the ledger must be loaded again, because an entry that was left to a newer version may have to run here.
    pub(crate) fn next_look(&self) -> Time {
        self.next_look
    }

    /// Whether a new `load` must come before further steps: `next_look` has passed, or the clock was set back.
    pub(crate) fn is_outdated(&mut self, now: Time) -> bool {
        self.clock = self.clock.max(now);
        now >= self.next_look || self.is_set_back(now)
    }

    fn is_set_back(&self, now: Time) -> bool {
        now < self.clock - SECOND
    }

    /// When [`take_due`](Self::take_due) or [`keep_alive`](Self::keep_alive) has something to do.
    pub(crate) fn next_wake(&self) -> Time {
        self.waiting.first().map_or(self.next_alive, |(time, _)| self.next_alive.min(*time))
    }

    /// The change that marks this version as running in the ledger, if it is time to renew that mark.
    pub(crate) fn keep_alive(&mut self, now: Time) -> Option<Change> {
        (now >= self.next_alive).then(|| {
            self.next_alive = now + ALIVE;
            let change = Version::keep_alive(&self.version, now + 3 * ALIVE);
            change.clone().apply(&mut self.backup.rows);
            change
        })
    }

    /// The change that marks this version as stopped.
    pub(crate) fn sign_off(&self, now: Time) -> Change {
        Version::keep_alive(&self.version, now)
    }

    /// The steps of at most `limit` entries, the longest overdue first.
    pub(crate) fn take_due(&mut self, now: Time, limit: usize) -> Vec<Step> {
        let mut steps = Vec::new();
        while steps.len() < limit
            && let Some(&(time, entry)) = self.waiting.first().filter(|(time, _)| *time <= now)
        {
            self.waiting.remove(&(time, entry));
            steps.push(self.decision(entry, now).when_due());
        }
        steps
    }

    /// The step that follows from an external schedule's answer. The next question comes after 10 ms at the earliest.
    pub(crate) fn answer(&self, entry: usize, answer: Result<Answer, String>, now: Time) -> Step {
        let pause = answer.as_ref().map_or(i64::MAX, |answer| answer.next_in);
        let ask_at = Some(now.saturating_add(pause.min(self.rules.max_interval).max(SECOND / 100)));
        let decision = self.decision(entry, now);
        let step = match answer {
            Ok(answer) => decision.when_answered(answer),
            Err(reason) => with_error(decision.unchanged(), &reason),
        };
        Step { ask_at, ..step }
    }

    /// Gives up a run that can never be sent. The entry is due again at its next time.
    pub(crate) fn fail(&self, step: Step, reason: &str) -> Step {
        // The step has counted the run as sent. Take that back, and count it as missed.
        let Record { last, late, runs, .. } = self.slots[step.entry].record.clone().unwrap_or_default();
        let record = Record { last, late, runs, missed: step.record.missed.saturating_add(1), ..step.record };
        with_error(Step { action: Action::Store, record, ..step }, reason)
    }

    /// What the broker must store for a step.
    pub(crate) fn change(&self, step: &Step) -> Change {
        step.record.change(&self.slots[step.entry].id)
    }

    /// Ends a step whose change the broker has made.
    pub(crate) fn finish(&mut self, step: Step) {
        self.change(&step).apply(&mut self.backup.rows);
        let slot = &mut self.slots[step.entry];
        (slot.record, slot.retry, slot.ask_at) =
            (Some(step.record), None, step.ask_at.unwrap_or(slot.ask_at));
        self.enqueue(step.entry);
    }

    /// Ends a step that changed nothing, and tries it again after a pause that grows.
    pub(crate) fn postpone(&mut self, step: &Step, now: Time) {
        let retry = &mut self.slots[step.entry].retry;
        let pause = retry.map_or(RETRY.0, |(_, pause)| RETRY.1.min(2 * pause));
        *retry = Some((now + pause, pause));
        self.enqueue(step.entry);
    }

    fn decision(&self, entry: usize, now: Time) -> Decision<'_> {
        let Slot { entry: Entry { schedule, .. }, id, record, has_rival, .. } = &self.slots[entry];
        let record = record.clone().unwrap_or_default();
        Decision {
            entry,
            id,
            schedule,
            record,
            has_rival: *has_rival,
            rules: &self.rules,
            started: self.started,
            now,
        }
    }

    /// Puts an entry into `waiting`: at once for a run that an operator has requested, and not at all while it is
    /// broken or left to a newer version.
    fn enqueue(&mut self, index: usize) {
        let Slot { entry, record: Some(record), ask_at, retry, .. } = &self.slots[index] else { return };
        let time = match entry.schedule {
            Schedule::Broken(_) => None,
            _ if record.requested.is_some() => Some(Time::MIN),
            _ if record.superseded.is_some() => None,
            Schedule::External(_) => Some(*ask_at),
            _ => record.next,
        };
        self.waiting.extend(time.map(|time| (retry.map_or(time, |(retry, _)| retry.max(time)), index)));
    }
}

fn with_error(mut step: Step, reason: &str) -> Step {
    step.record.error = Some(shortened(reason));
    step
}

fn shortened(error: &str) -> String {
    error.chars().take(MAX_ERROR).collect()
}
