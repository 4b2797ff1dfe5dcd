//! An instance's copy of the app's ledger, the table of last runs in the broker. It restores what the broker loses.
//!
//! | the broker has lost | the instance sees that by | it restores |
//! |---|---|---|
//! | the whole ledger | no rows, or a new value in the row `epoch` | all rows, merged with those written since |
//! | its latest writes | a periodic task whose last run is earlier than in the copy | that task's row, `entry.ID` |

use celeriac_broker::ledger::{Change, Rows};

use crate::rows::{EPOCH, Record, SKEW};
use crate::time::{SECOND, Time};

/// How long nothing is sent after the broker has lost the ledger. The last leader may know of later runs.
const RECOVERY: i64 = 3 * SECOND;

#[derive(Debug, Default)]
pub(crate) struct Backup {
    pub rows: Rows,
    /// When this instance has last noticed a loss.
    lost_at: Option<Time>,
}

impl Backup {
    /// Whether the broker has lost the whole ledger. Other instances may have filled it since.
    fn is_lost(&self, stored: &Rows) -> bool {
        let is_emptied = stored.is_empty() && !self.rows.is_empty();
        is_emptied || self.rows.get(EPOCH).is_some_and(|epoch| Some(epoch) != stored.get(EPOCH))
    }

    /// The changes that bring back what the broker has lost.
    pub(crate) fn restore(&self, stored: &Rows, now: Time) -> Vec<Change> {
        let is_lost = self.is_lost(stored);
        let restore = |(key, own): (&String, &String)| match (stored.get(key), key.strip_prefix("entry.")) {
            (Some(value), _) if value == own => None,
            // The ledger is intact, so a leader has deleted this row on purpose.
            (None, _) if !is_lost => None,
            (_, Some(id)) => {
                let record = Record::read(stored, id);
                let merged = merge(Record::read(&self.rows, id)?, record.clone(), is_lost, now);
                (Some(&merged) != record.as_ref()).then(|| merged.change(id))
            }
            // The other rows say which schedules are running. Such a row is only restored if it is missing.
            (value, None) => value.is_none().then(|| Change::new(key, Some(own.clone()))),
        };
        self.rows.iter().filter(|(key, _)| *key != EPOCH).filter_map(restore).collect()
    }

    /// Replaces the copy by the broker's rows plus `restored`, the changes from [`restore`](Self::restore).
    pub(crate) fn replace(&mut self, stored: Rows, restored: &[Change], now: Time) {
        self.lost_at = self.is_lost(&stored).then_some(now).or(self.lost_at);
        self.rows = stored;
        self.apply(restored);
    }

    /// After a recent loss, the time until which nothing is sent, since other instances may still restore later runs.
    pub(crate) fn recovers_until(&self, now: Time) -> Option<Time> {
        self.lost_at.filter(|at| (0..RECOVERY).contains(&(now - at))).map(|at| at + RECOVERY)
    }

    pub(crate) fn apply(&mut self, changes: &[Change]) {
        changes.iter().for_each(|change| change.clone().apply(&mut self.rows));
    }
}

/// The record that the broker should have, from an instance's own copy and what is stored.
///
/// The record with the later run wins, so that no run is sent twice. Counts never go back. An operator's request for a
/// run is only taken from the broker, because another instance may have sent that run since the copy was made.
fn merge(own: Record, stored: Option<Record>, is_lost: bool, now: Time) -> Record {
    let Some(stored) = stored else { return Record { requested: None, ..own } };
    let is_ahead = match (own.last, stored.last) {
        // Neither has run, so `after` is when the wait for the first run began. After a loss, the earlier time wins.
        (None, None) => is_lost && own.after < stored.after,
        // A run in the future comes from a wrong clock.
        (own, stored) => own > stored && own <= Some(now + SKEW),
    };
    if !is_lost && !is_ahead {
        return stored;
    }
    // `switched` is the time of an operator's last pause or resume. The copy's can only be later after a loss.
    let has_later_switch = is_lost && (own.switched, own.paused) > (stored.switched, stored.paused);
    let last_switched = if has_later_switch { &own } else { &stored };
    Record {
        paused: last_switched.paused,
        switched: last_switched.switched,
        runs: own.runs.max(stored.runs),
        missed: own.missed.max(stored.missed),
        requested: stored.requested,
        ..if is_ahead { own } else { stored }
    }
}
