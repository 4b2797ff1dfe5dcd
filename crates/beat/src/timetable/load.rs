//! How a leader reads the ledger: from which time each entry (periodic task) continues, and whether it runs.
//! A *slot* holds one entry with its *record*, whose `after` is the time up to which all runs are sent or skipped.
//!
//! A version is the set of instances with identical entries, and a form is one version's definition of an entry. For each
//! of its own forms, the leader does this:
//!
//! 1. It starts with the stored record, or with a new one.
//! 2. It adopts the runs of the form that has got furthest, so that a deploy repeats no run.
//! 3. It skips the runs of the time for which a deploy had removed the entry.
//! 4. It marks the form as superseded while a newer version runs its own.
//! 5. It calculates the next run.

use celeriac_broker::ledger::Change;

use super::namesakes::Namesakes;
use super::{Slot, Timetable, shortened};
use crate::entry::{Entry, digest};
use crate::rows::{ALIVE, EPOCH, Record, SKEW, Version};
use crate::schedule::Schedule;
use crate::time::{SECOND, Time};

/// An instance that becomes the leader within this time counts new entries from its own start. A later leader counts
/// them from now, because another instance may have sent them meanwhile.
const STARTUP: i64 = 15 * SECOND;
/// A clock that is set back by less than this does not repeat a single run of a crontab.
const CORRECTION: i64 = 3600 * SECOND;

impl Timetable {
    /// Applies the five steps to the backup, this instance's copy of the ledger. Returns the changes for the ledger.
    /// `next_look` becomes the time of the next load, when a superseded form may have to run again.
    pub(crate) fn load(&mut self, now: Time) -> Vec<Change> {
        let is_set_back = self.is_set_back(now);
        (self.started, self.clock, self.next_look) = (self.started.min(now), now, Time::MAX);
        let (rows, started) = (&self.backup.rows, self.started);
        let versions = Version::all(rows, now);
        let own = versions.iter().find(|version| version.id == self.version);
        let has_stopped = own.is_none_or(|own| own.alive_until <= now);
        let ids: Vec<_> = self.slots.iter().map(|slot| slot.id.clone()).collect();
        let ids: Vec<_> = ids.iter().map(String::as_str).collect();
        // The forms that other versions have for the same names.
        let namesakes = Namesakes::new(rows, &versions, &self.version, &ids.iter().copied().collect(), now);
        // A new entry is first due after this time.
        let first_after = if now - started < STARTUP { started } else { now };
        let descriptions: Vec<_> = self.slots.iter().map(|slot| slot.describe(Record::default())).collect();
        let is_first_load = self.slots.iter().any(|slot| slot.record.is_none());
        // The versions that share an entry with this one, and so are releases of the same schedule.
        let releases = if is_first_load {
            namesakes.releases(ids.iter().copied().zip(&descriptions))
        } else {
            Vec::new()
        };
        let mut changes = Vec::new();
        for (slot, description) in self.slots.iter_mut().zip(&descriptions) {
            let stored = Record::read(rows, &slot.id);
            let known = stored.clone().or(slot.record.take());
            // A stopped version that starts again is a rollback, and continues from the form that had replaced it. But
            // if its form last ran side by side with another (`has_rival`), the version was only down.
            let has_returned =
                known.as_ref().is_some_and(|own| is_first_load && has_stopped && !own.has_rival);
            let furthest = namesakes.furthest(description, known.is_none(), has_returned);
            // A form that was not superseded is responsible for all runs since this instance started, even on standby.
            let responsible_since =
                if known.as_ref().is_some_and(|own| own.superseded.is_none()) { started } else { now };
            let is_inherited = known.is_some() || furthest.is_some();
            let mut record = slot.describe(known.unwrap_or_else(|| slot.first_record(furthest, first_after)));
            // `None` unless a newer version runs its own form in place of this one.
            let until = namesakes.superseded_until(&slot.id, description, (started, &self.version));
            let takes_over = until.is_none() && (is_first_load || record.superseded.is_some());
            if let Some(furthest) = furthest {
                slot.go_on_from(&mut record, furthest, takes_over.then_some(responsible_since));
            }
            if is_first_load
                && is_inherited
                && namesakes.was_removed(&slot.id, description, &releases, started)
            {
                record.after = record.after.max(first_after);
            }
            record.superseded = until.map(|_| record.superseded.unwrap_or(now));
            slot.complete(&mut record, now);
            slot.has_rival = namesakes.runs(description);
            if is_set_back {
                // The times for asking a custom schedule and for a retry date from before the clock was set back.
                (slot.ask_at, slot.retry) = (now, None);
            }
            changes.extend((stored.as_ref() != Some(&record)).then(|| record.change(&slot.id)));
            slot.record = Some(record);
            self.next_look = self.next_look.min(until.unwrap_or(Time::MAX));
        }
        // The remaining rows describe versions: this one is registered, and those that stopped long ago are deleted.
        changes.extend(own.is_none().then(|| Version::announce(&self.version, &ids)));
        changes.extend(
            own.is_none_or(|own| own.started != started).then(|| Version::start(&self.version, started)),
        );
        // A new value in this row shows other instances that the broker has lost the ledger.
        if !rows.contains_key(EPOCH) {
            changes.push(Change::new(EPOCH, Some(digest([&*self.version, &now.to_string()]))));
        }
        changes.extend(Version::prune(rows, &self.version, &ids, now));
        let is_other = |version: &&Version<'_>| version.id != self.version && version.alive_until > now;
        self.versions = 1 + versions.iter().filter(is_other).count();
        // The mark that this version runs lasts for three times `ALIVE`, and is renewed after the first third.
        self.next_alive = own.map_or(now, |own| own.alive_until.saturating_sub(2 * ALIVE).min(now + ALIVE));
        self.waiting.clear();
        (0..self.slots.len()).for_each(|index| self.enqueue(index));
        self.backup.apply(&changes);
        changes.extend(self.keep_alive(now));
        changes
    }
}

impl Slot {
    fn describe(&self, record: Record) -> Record {
        let Entry { name, task, schedule, .. } = &self.entry;
        let (name, task, schedule) = (name.clone(), task.clone(), schedule.to_string());
        Record {
            name,
            task,
            schedule,
            identity: self.identity.clone(),
            queue: self.entry.queue.clone(),
            ..record
        }
    }

    /// The record of a form that the broker does not know. With `Time::MIN`, the imported or inherited run will win.
    fn first_record(&self, furthest: Option<&Record>, first_after: Time) -> Record {
        let Entry { start, imported, .. } = self.entry;
        let is_new = imported.is_none() && furthest.is_none();
        let after = if is_new { start.unwrap_or(first_after) } else { Time::MIN };
        Record { after, paused: furthest.is_some_and(|form| form.paused), ..Record::default() }
    }

    /// Adopts the runs of another form. If this form begins to run now, `takeover` says since when it is responsible.
    fn go_on_from(&self, record: &mut Record, other: &Record, takeover: Option<Time>) {
        if other.after < record.after {
            return;
        }
        if other.after > record.after || other.last > record.last {
            (record.after, record.last, record.late) = (other.after, other.last, other.late);
            (record.runs, record.missed) = (record.runs.max(other.runs), record.missed.max(other.missed));
        }
        // A crontab whose times have changed must not catch up on times at which the old form had no run due.
        if let (Schedule::Cron(_), Some(begins), Some(next)) = (&self.entry.schedule, takeover, other.next)
            && other.schedule != record.schedule
        {
            record.after = record.after.max(begins.min(next.saturating_sub(1)));
        }
    }

    /// Adds the last run that was imported from another scheduler, corrects a wrong clock, and calculates the next run.
    fn complete(&mut self, record: &mut Record, now: Time) {
        let Entry { schedule, start, imported, .. } = &mut self.entry;
        if let Some((time, runs)) = imported.take().filter(|(time, _)| *time > record.after) {
            (record.after, record.runs) = (time, runs.max(record.runs));
            record.last = record.last.max((runs > 0).then_some(time));
        }
        // A last run in the future comes from a wrong clock and would stop the entry until then, so it is reset to now.
        // A crontab keeps it if that is within `CORRECTION` and skips one run at most. A configured `start` stays too.
        // `SKEW` is the tolerated difference of clocks, and `pass` counts the runs between two times.
        let is_silenced = record.after > now + SKEW
            && (record.after > now + CORRECTION
                || !matches!(schedule, Schedule::Cron(_))
                || schedule.pass(now, record.after).0 > 1);
        if is_silenced && Some(record.after) != *start {
            (record.after, record.last) = (now, record.last.map(|last| last.min(now)));
        }
        match schedule {
            Schedule::Broken(reason) => (record.next, record.error) = (None, Some(shortened(reason))),
            _ if record.superseded.is_some() => record.next = None,
            Schedule::External(_) => {}
            _ => record.next = schedule.next_after(record.after),
        }
    }
}
