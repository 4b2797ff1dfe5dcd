//! The rows of an app's ledger, the table in the broker that has its last runs. Later releases may add fields and kinds of
//! rows. A version is the set of instances with identical entries, and a form is one version's definition of an entry.
//!
//! | key | value |
//! |---|---|
//! | `entry.ID` | a [`Record`], as JSON |
//! | `version.ID` | the ids of the entries in one version of the schedule, with spaces between them |
//! | `alive.ID` | the time until which that version counts as running |
//! | `started.ID` | when the process of its last leader has started |
//! | `epoch` | a text that changes only if the broker loses the ledger |

use std::collections::HashSet;

use celeriac_broker::ledger::{Change, Rows};
use serde::{Deserialize, Serialize};

use crate::time::{SECOND, Time};

/// The key of the row whose change shows that the broker has lost the ledger.
pub(crate) const EPOCH: &str = "epoch";
/// How far the clocks of two instances may differ. A time that is further ahead comes from a wrong clock.
pub(crate) const SKEW: i64 = 60 * SECOND;
/// How often a leader renews the row `alive.ID`. Each renewal is valid for three times as long.
pub(crate) const ALIVE: i64 = 30 * SECOND;
/// How long the last runs of a version stay after it has stopped, if another version runs.
const RETENTION: i64 = 35 * 86_400 * SECOND;
/// The most versions that stay after they have stopped.
const MAX_STOPPED: usize = 100;

/// What the broker knows of an entry, which is a periodic task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub name: String,
    pub task: String,
    /// Its schedule, as text.
    pub schedule: String,
    /// All runs that were due up to this time are sent or skipped.
    pub after: Time,
    /// When it is due next, if that is known.
    #[serde(skip_serializing_if = "is_default")]
    pub next: Option<Time>,
    /// When the last run was sent.
    #[serde(skip_serializing_if = "is_default")]
    pub last: Option<Time>,
    /// How late that was, in microseconds.
    #[serde(skip_serializing_if = "is_default")]
    pub late: i64,
    /// The number of runs that were sent.
    #[serde(skip_serializing_if = "is_default")]
    pub runs: u64,
    /// The number of runs that were not sent, except during a pause.
    #[serde(skip_serializing_if = "is_default")]
    pub missed: u64,
    /// Whether its runs are skipped.
    #[serde(skip_serializing_if = "is_default")]
    pub paused: bool,
    /// When an operator has last paused or resumed it.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) switched: Option<Time>,
    /// When an operator has asked for a run that is not sent yet.
    #[serde(skip_serializing_if = "is_default")]
    pub requested: Option<Time>,
    /// Why the last attempt has failed.
    #[serde(skip_serializing_if = "is_default")]
    pub error: Option<String>,
    /// Whether another version ran a form with the same name and task at the time of the last run. If so, a restart of
    /// this form's version does not count as a rollback.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) has_rival: bool,
    /// A hash of the entry's name and destination, which all its forms share. Rows written by celeriac 0.2.0 lack it.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) identity: String,
    /// The queue of its tasks. A row of 0.2.0 lacks it too.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) queue: Option<String>,
    /// Since when a newer form of the entry runs in its place.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) superseded: Option<Time>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Record {
    /// `None` if there is no such row, or it is not a record.
    pub(crate) fn read(rows: &Rows, id: &str) -> Option<Record> {
        serde_json::from_str(rows.get(&format!("entry.{id}"))?).ok()
    }

    /// The records whose ids pass a test.
    pub(crate) fn all(rows: &Rows, test: impl Fn(&str) -> bool) -> impl Iterator<Item = (&str, Record)> {
        let wanted = with_prefix(rows, "entry.").filter(move |(id, _)| test(id));
        wanted.filter_map(|(id, value)| Some((id, serde_json::from_str(value).ok()?)))
    }

    /// Whether both are forms of one entry, of which only one runs.
    pub(crate) fn is_form_of(&self, other: &Record) -> bool {
        !self.identity.is_empty() && self.identity == other.identity
    }

    pub(crate) fn change(&self, id: &str) -> Change {
        Change::new(format!("entry.{id}"), serde_json::to_string(self).ok())
    }
}

/// One version of an app's schedule.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Version<'a> {
    pub id: &'a str,
    pub alive_until: Time,
    pub started: Time,
    entries: &'a str,
}

impl<'a> Version<'a> {
    /// All versions in the rows, sorted by `alive_until` with the latest first.
    pub(crate) fn all(rows: &'a Rows, now: Time) -> Vec<Self> {
        let version = |(id, entries)| {
            let time =
                |kind| rows.get(&format!("{kind}.{id}")).and_then(|time| time.parse().ok()).unwrap_or(0);
            // A time that no leader can have written comes from a wrong clock, and the version counts as stopped.
            let alive_until = if time("alive") > now + 3 * ALIVE + SKEW { now } else { time("alive") };
            Version { id, alive_until, started: time("started"), entries }
        };
        let mut all: Vec<_> = with_prefix(rows, "version.").map(version).collect();
        all.sort_by_key(|version| std::cmp::Reverse(version.alive_until));
        all
    }

    pub(crate) fn entries(self) -> impl Iterator<Item = &'a str> {
        self.entries.split_whitespace()
    }

    pub(crate) fn announce(id: &str, entries: &[&str]) -> Change {
        Change::new(format!("version.{id}"), Some(entries.join(" ")))
    }

    pub(crate) fn start(id: &str, at: Time) -> Change {
        Change::new(format!("started.{id}"), Some(at.to_string()))
    }

    pub(crate) fn keep_alive(id: &str, until: Time) -> Change {
        Change::new(format!("alive.{id}"), Some(until.to_string()))
    }

    /// The changes that delete long-stopped versions, and the entries that only they have. The version `own` stays.
    pub(crate) fn prune(rows: &'a Rows, own: &str, own_entries: &[&'a str], now: Time) -> Vec<Change> {
        let (mut kept, mut changes) = (Vec::new(), Vec::new());
        let mut stopped = 0;
        for version in Version::all(rows, now).into_iter().filter(|version| version.id != own) {
            stopped += usize::from(version.alive_until <= now);
            if stopped <= MAX_STOPPED && now.saturating_sub(version.alive_until) < RETENTION {
                kept.push(version);
            } else {
                changes.extend(
                    ["version", "alive", "started"]
                        .map(|kind| Change::new(format!("{kind}.{}", version.id), None)),
                );
            }
        }
        if !changes.is_empty() {
            let used: HashSet<_> =
                kept.into_iter().flat_map(Version::entries).chain(own_entries.iter().copied()).collect();
            let unused = with_prefix(rows, "entry.").filter(|(id, _)| !used.contains(id));
            changes.extend(unused.map(|(id, _)| Change::new(format!("entry.{id}"), None)));
        }
        changes
    }
}

/// The rows whose keys begin with a prefix, by the rest of their keys.
fn with_prefix<'a>(rows: &'a Rows, prefix: &'static str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let from = rows.range(prefix.to_owned()..);
    from.map_while(move |(key, value)| Some((key.strip_prefix(prefix)?, value.as_str())))
}
