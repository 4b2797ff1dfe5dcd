//! Compares this scheduler's entries (periodic tasks) with those of the same name in other versions. A version is the
//! set of instances with identical entries, and a form is one version's definition of an entry, with an id of its own.
//! A destination is a queue or an exchange with a routing key. `Record::is_form_of` means: same name and destination.
//!
//! Of the forms with one destination, only that of the newest version runs, and all of them share their last run. Forms
//! with different destinations run side by side, but a new one continues from the last run of the one it replaces.

use std::cell::OnceCell;
use std::collections::{HashMap, HashSet};

use celeriac_broker::ledger::Rows;

use crate::rows::{Record, SKEW, Version};
use crate::time::{SECOND, Time};

/// How late the newest form may be before an older one runs in its place.
const STEP_IN: i64 = 5 * SECOND;
/// Two versions that run together for longer than this are two schedules, not two releases.
const DEPLOY: i64 = 3600 * SECOND;
/// An entry that is gone for less than this has only been restarted.
const RESTART: i64 = 60 * SECOND;

/// Orders versions: the one whose leader has started last is the newest.
type Rank<'a> = (Time, &'a str);

pub(super) struct Namesakes<'a> {
    now: Time,
    versions: &'a [Version<'a>],
    /// The forms that this version does not have, with their ids, by their names.
    forms: HashMap<String, Vec<(&'a str, Record)>>,
    /// For each id of a form, the newest other running version that has it.
    running: HashMap<&'a str, Version<'a>>,
    /// For each id of a form, the version with it that ran last. It is only needed at the start.
    last: OnceCell<HashMap<&'a str, Version<'a>>>,
}

impl<'a> Namesakes<'a> {
    /// `versions` is sorted with the one that ran last first. `own` is this version's id, and `ids` are its forms.
    pub(super) fn new(
        rows: &'a Rows,
        versions: &'a [Version<'a>],
        own: &str,
        ids: &HashSet<&str>,
        now: Time,
    ) -> Self {
        let mut forms = HashMap::<_, Vec<_>>::new();
        for (id, record) in Record::all(rows, |id| !ids.contains(id)) {
            // A last run in the future comes from a wrong clock. Continuing from it would delay the entry.
            if record.after <= now + SKEW {
                forms.entry(record.name.clone()).or_default().push((id, record));
            }
        }
        let mut others = versions.to_vec();
        others.retain(|version| version.id != own && version.alive_until > now);
        others.sort_by_key(|version| rank(*version));
        Namesakes { now, versions, forms, running: by_entry(others), last: OnceCell::new() }
    }

    /// Whether another form of an entry runs.
    pub(super) fn runs(&self, own: &Record) -> bool {
        self.of(own).any(|(id, form)| form.task == own.task && self.running.contains_key(id))
    }

    /// The form with the latest run, from which `own` continues. Normally only forms with its destination count. If
    /// `own` is new to the ledger, or has returned by a rollback, so does a form of the same task that it replaces.
    pub(super) fn furthest(&self, own: &Record, is_new: bool, has_returned: bool) -> Option<&Record> {
        let has_same_destination = self.of(own).any(|(_, form)| form.is_form_of(own));
        let counts = |(id, form): &&(&str, Record)| {
            // A form that states another destination (`identity`) is not replaced, but belongs to a stage such as
            // staging, if `own` has a predecessor at its own destination, or is not new while that form still runs.
            let is_other_stage = !form.identity.is_empty()
                && (has_same_destination || (!is_new && self.running.contains_key(id)));
            let is_replaced = (is_new || has_returned) && form.task == own.task && !is_other_stage;
            form.is_form_of(own) || is_replaced
        };
        let forms = self.of(own).filter(counts).map(|(_, form)| form);
        forms.max_by_key(|form| (form.after, form.last, form.superseded.is_none()))
    }

    /// Until when a newer form runs in the place of this one: until its run is overdue, or its version counts as stopped.
    pub(super) fn superseded_until(&self, id: &str, own: &Record, own_rank: Rank<'_>) -> Option<Time> {
        // A newer version may have the very same form, which then has that version's rank.
        let own_rank = self.running.get(id).map_or(own_rank, |version| rank(*version).max(own_rank));
        let until = |(id, form): &(&str, Record)| {
            let version = self.running.get(id).filter(|version| rank(**version) > own_rank)?;
            let is_invalid = form.next.is_none() && form.error.is_some();
            let overdue = form.next.map_or(Time::MAX, |next| next.saturating_add(STEP_IN));
            (form.is_form_of(own) && form.superseded.is_none() && !is_invalid)
                .then_some(overdue.min(version.alive_until))
        };
        self.of(own).filter_map(until).filter(|until| *until > self.now).max()
    }

    /// The releases of this schedule: the versions that have one of these entries in any form. Celery's built-in
    /// entries do not count, since every schedule has them.
    pub(super) fn releases<'b>(
        &self,
        entries: impl Iterator<Item = (&'b str, &'b Record)>,
    ) -> Vec<Version<'a>> {
        let mut ids = HashSet::new();
        for (id, own) in entries.filter(|(_, own)| !own.name.starts_with("celery.")) {
            ids.insert(id);
            ids.extend(self.of(own).filter(|(_, form)| form.is_form_of(own)).map(|(id, _)| *id));
        }
        self.versions.iter().copied().filter(|version| version.entries().any(|id| ids.contains(id))).collect()
    }

    /// Whether a deploy had removed an entry before this process `started`, so that its missed runs are not caught up.
    /// That is so if the last version with the entry had stopped by then, and one of the `releases` had replaced it: by
    /// starting later, outlasting it, and overlapping with it for less than [`DEPLOY`].
    pub(super) fn was_removed(
        &self,
        id: &str,
        own: &Record,
        releases: &[Version<'_>],
        started: Time,
    ) -> bool {
        let last = self.last.get_or_init(|| by_entry(self.versions.iter().rev().copied()));
        let ids = self.of(own).filter(|(_, form)| form.task == own.task || form.is_form_of(own));
        let had_it = ids.map(|(id, _)| *id).chain([id]).filter_map(|id| last.get(id));
        had_it.max_by_key(|version| version.alive_until).is_some_and(|old| {
            let replaces = |new: &Version<'_>| {
                new.alive_until > old.alive_until
                    && new.started > old.started.max(old.alive_until.saturating_sub(DEPLOY))
            };
            old.alive_until < started - RESTART && releases.iter().any(replaces)
        })
    }

    /// The other forms with this name.
    fn of(&self, own: &Record) -> impl Iterator<Item = &(&'a str, Record)> + use<'_, 'a> {
        self.forms.get(&own.name).into_iter().flatten()
    }
}

fn rank(version: Version<'_>) -> Rank<'_> {
    (version.started, version.id)
}

/// Maps the id of each form to the last of these versions that has the form.
fn by_entry<'a>(versions: impl IntoIterator<Item = Version<'a>>) -> HashMap<&'a str, Version<'a>> {
    versions.into_iter().flat_map(|version| version.entries().map(move |id| (id, version))).collect()
}
