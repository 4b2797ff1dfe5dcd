//! Decides whether a call of a unique task is a duplicate. `redis/unique.lua` has the same rules.
//!
//! A worker *offers* the call, and it becomes an *entry* if it is stored. The *holder* is the task that has the call's
//! unique key, and its *period* is its `unique_period`. After the verdict *running*, the worker asks the result store
//! about the holder, and offers the call again: it `follows` a holder without a result, and `overrides` one that has
//! ended or is revoked. After *doubtful*, the worker repeats the offer later.
//!
//! The table `memo` has each key's last success, and the table `held` says which worker has a holder's retry. An
//! entry's `worker` is NULL while it waits, and empty while an operator has its permit, so `worker > ''` means that a
//! worker has it. A row of `lock` has no `entry` while its task waits for a retry, and is then valid until `kept`.
//! `offer.age` is the seconds since the call reached its worker, and `retry_gap` the time for which a lock outlasts a
//! retry's way through the broker. Here a *verdict* is the store's answer to an offer.
//!
//! | the *holder* of the call's unique key | the verdict |
//! |---|---|
//! | is none, or is the call's own task or parent | stored |
//! | has succeeded, and its period lasts or the call `follows` it | duplicate |
//! | is one that the call `overrides` | stored; doubtful at first, if its period lasts |
//! | waits | duplicate; stored if no worker runs such tasks |
//! | runs, or may expire first | running; if the call `follows` it, duplicate once its worker shows life, else doubtful |
//! | waits for its retry | duplicate if a living worker has the retry; else doubtful for a while, and then stored |

use rusqlite::{Connection, Result, params};

use super::schema::{Clock, Statements};
use crate::exchange::{CONSTANTS, HoldState, Offer, Verdict};

pub(super) struct Locks<'a> {
    pub db: &'a Connection,
    pub clock: &'a Clock,
    /// The client that asks.
    pub client: &'a str,
}

/// The id of a task, and that of its entry unless it waits for its retry.
pub(super) type Holder = (String, Option<String>);
/// A variant of [`Verdict`] that still lacks the holder's id.
type Kind = fn(String) -> Verdict;

/// The task whose lock on a key is valid: it runs, or else it waits (as an entry or for its retry) and has not expired.
pub(super) fn lock_holder(db: &Connection, unique: &str, now: f64) -> Result<Option<Holder>> {
    let sql = "SELECT lock.task_id, entry FROM celeriac_limit_lock lock LEFT JOIN celeriac_limit_entry ON id = entry
               WHERE key = ?1
               AND (permit IS NOT NULL OR (entry IS NOT NULL OR kept > ?2) AND coalesce(lock.expires > ?2, 1))";
    db.one(sql, params![unique, now], |row| row.try_into())
}

/// The task of a unique key that has a permit.
pub(super) fn runner_of(db: &Connection, unique: &str) -> Result<Option<Holder>> {
    let sql = "SELECT task_id, id FROM celeriac_limit_entry WHERE unique_key = ?1 AND worker > ''";
    db.one(sql, [unique], |row| row.try_into())
}

impl Locks<'_> {
    /// The verdict on an offer; `None` if it is to be stored.
    pub(super) fn judge(&self, offer: &Offer) -> Result<Option<Verdict>> {
        let (db, unique) = (self.db, &offer.keys.unique);
        let is_other = |id: &String| *id != offer.task_id && Some(id) != offer.parent.as_ref();
        let holder = match (lock_holder(db, unique, self.clock.now)?, runner_of(db, unique)?) {
            // A task that has given up its lock at its start still holds the key during its period.
            (None, Some(runner)) if self.is_in_period(&runner, offer)? => Some(runner),
            (holder, _) => holder,
        };
        if let Some((task_id, entry)) = &holder {
            // An entry that celeriac 0.3 has stored lacks its key.
            let sql = "UPDATE celeriac_limit_entry SET unique_key = ?2 WHERE id = ?1 AND unique_key IS NULL";
            db.change(sql, params![entry, unique])?;
            if !is_other(task_id) {
                return Ok(None);
            }
        }
        let sql = "SELECT task_id FROM celeriac_limit_memo WHERE key = ?1 AND (task_id = ?2 OR ?3 > 0 AND ends > ?4)";
        let last =
            db.value(sql, params![unique, offer.follows, offer.keys.period, self.clock.now - offer.age])?;
        match (last.filter(is_other), holder) {
            (None, Some(holder)) => Ok(self.judge_by(offer, &holder)?.map(|kind| kind(holder.0))),
            (last, _) => Ok(last.map(Verdict::Duplicate)),
        }
    }

    /// The last four rows of the table above.
    fn judge_by(&self, offer: &Offer, holder @ (task_id, entry): &Holder) -> Result<Option<Kind>> {
        if offer.overrides.as_ref() == Some(task_id) {
            // The holder's period only counts if it has succeeded. Its worker gets a lease's time to report that.
            return Ok((offer.age < CONSTANTS.lease && self.is_in_period(holder, offer)?)
                .then_some(Verdict::Doubtful));
        }
        let sql =
            "SELECT permit, worker IS '', is_unserved, coalesce(expires < ?2, 0) FROM celeriac_limit_entry
                   JOIN celeriac_limit_source ON name = source WHERE id = ?1";
        // A holder that expires before this time might never do the call's work.
        let soon = self.clock.now + offer.expires_in.unwrap_or(f64::MAX).min(CONSTANTS.retry_gap - offer.age);
        // Its permit, whether an operator has that, whether no worker runs such tasks, and whether it may expire.
        let state: Option<(Option<String>, bool, bool, bool)> =
            self.db.one(sql, params![entry, soon], |row| row.try_into())?;
        match state {
            None => self.judge_retry(offer, task_id),
            Some((None, _, true, _)) => Ok(None),
            Some((None, _, _, false)) => Ok(Some(Verdict::Duplicate)),
            // An operator is removing it.
            Some((_, true, ..)) => Ok(Some(Verdict::Doubtful)),
            // The id of a permit begins with that of its client.
            Some((permit, ..)) if offer.follows.as_ref() == Some(task_id) => self
                .by_life_of(permit.unwrap_or_default().split(':').next().unwrap_or_default(), offer)
                .map(Some),
            // `followed` makes the holder's success go into `memo`, where the repeated offer finds it.
            Some(_) => {
                self.db.change(
                    "UPDATE celeriac_limit_entry SET followed = 1 WHERE id = ?1 AND NOT followed",
                    [entry],
                )?;
                Ok(Some(Verdict::Running))
            }
        }
    }

    /// A retry counts only while a worker has it: in its queue, it may have been purged.
    fn judge_retry(&self, offer: &Offer, task_id: &str) -> Result<Option<Kind>> {
        let sql = "SELECT id FROM celeriac_limit_held LEFT JOIN celeriac_limit_client ON id = client WHERE task_id = ?1";
        // No worker has reported the retry yet; its worker is gone or has given it up; or a worker has it.
        Ok(match self.db.one(sql, [task_id], |row| row.get::<_, Option<String>>(0))? {
            None => (offer.age < CONSTANTS.retry_gap).then_some(Verdict::Doubtful),
            Some(None) => (offer.age < CONSTANTS.lease).then_some(Verdict::Doubtful),
            Some(Some(client)) => Some(self.by_life_of(&client, offer)?),
        })
    }

    /// Duplicate if the holder's client has been heard since the offer reached its worker, and else doubtful. A silence
    /// near `max_step` never counts as heard, since `clock.lease` advances only that far in an outage of the store.
    fn by_life_of(&self, client: &str, offer: &Offer) -> Result<Kind> {
        let ends = self.db.value::<f64>("SELECT lease FROM celeriac_limit_client WHERE id = ?1", [client])?;
        let silence = ends.map_or(f64::MAX, |ends| self.clock.lease + CONSTANTS.lease - ends);
        let is_alive = client == self.client || silence < offer.age.min(0.9 * CONSTANTS.max_step);
        Ok(if is_alive { Verdict::Duplicate } else { Verdict::Doubtful })
    }

    fn is_in_period(&self, (_, entry): &Holder, offer: &Offer) -> Result<bool> {
        let sql = "SELECT started + period > ?2 FROM celeriac_limit_entry WHERE id = ?1";
        Ok(self.db.value(sql, params![entry, self.clock.now - offer.age])? == Some(true))
    }

    pub(super) fn lock(&self, offer: &Offer, entry: &str, expires: Option<f64>) -> Result<()> {
        self.unlock_retries(&offer.task_id)?;
        self.db.change("DELETE FROM celeriac_limit_held WHERE task_id = ?1", [&offer.task_id])?;
        // Columns: key, task_id, entry, expires, kept.
        let sql = "INSERT OR REPLACE INTO celeriac_limit_lock VALUES (?1, ?2, ?3, ?4, NULL)";
        self.db.change(sql, params![offer.keys.unique, offer.task_id, entry, expires]).map(drop)
    }

    /// Records the retries that the client has, each with the seconds for which it keeps its lock. When the client's
    /// `term` has risen, it has given up the retries that it reported before.
    pub(super) fn note_retries(&self, retries: &[(String, f64)], term: i64) -> Result<()> {
        let (db, client) = (self.db, self.client);
        db.change(
            "UPDATE celeriac_limit_held SET client = NULL WHERE client = ?1 AND term < ?2",
            params![client, term],
        )?;
        for (task_id, seconds) in retries {
            let kept = self.clock.now + seconds;
            db.change("UPDATE celeriac_limit_lock SET kept = ?2 WHERE task_id = ?1", params![task_id, kept])?;
            // Columns: task_id, client, term, kept.
            db.change(
                "INSERT OR REPLACE INTO celeriac_limit_held VALUES (?, ?, ?, ?)",
                params![task_id, client, term, kept],
            )?;
        }
        Ok(())
    }

    pub(super) fn unlock(&self, entry: &str) -> Result<()> {
        self.db.change("DELETE FROM celeriac_limit_lock WHERE entry = ?1", [entry]).map(drop)
    }

    /// Deletes the locks that a task has kept for its retry. A retry with other arguments has another key. The `+`
    /// keeps SQLite from using the index on `entry`.
    fn unlock_retries(&self, task_id: &str) -> Result<()> {
        self.db
            .change("DELETE FROM celeriac_limit_lock WHERE task_id = ?1 AND +entry IS NULL", [task_id])
            .map(drop)
    }

    /// Updates the lock of an entry that has ended: it is kept for a retry, and else deleted. A success may be noted.
    pub(super) fn end(&self, entry: &str, task_id: &str, state: HoldState) -> Result<()> {
        if state == HoldState::Retried {
            // The worker that has received the retry may have set `kept` already.
            let sql =
                "UPDATE celeriac_limit_lock SET entry = NULL, kept = coalesce(kept, ?2) WHERE entry = ?1";
            return self.db.change(sql, params![entry, self.clock.now + CONSTANTS.retry_gap]).map(drop);
        }
        if state == HoldState::Succeeded {
            // Columns: key, task_id, ends (the end of the period), kept (when the row is deleted).
            let sql = "INSERT OR REPLACE INTO celeriac_limit_memo
                       SELECT unique_key, task_id, coalesce(started + period, 0), ?2 + coalesce(period, 0)
                       FROM celeriac_limit_entry WHERE id = ?1 AND unique_key IS NOT NULL AND (period OR followed)";
            self.db.change(sql, params![entry, self.clock.now + CONSTANTS.memo])?;
        }
        self.unlock_retries(task_id)?;
        self.unlock(entry)
    }

    /// Makes a unique key forget its holder and its period.
    pub(super) fn free(&self, unique: &str) -> Result<()> {
        self.db.change("DELETE FROM celeriac_limit_lock WHERE key = ?1", [unique])?;
        self.db.change("DELETE FROM celeriac_limit_memo WHERE key = ?1", [unique])?;
        let sql = "UPDATE celeriac_limit_entry SET unique_key = NULL WHERE unique_key = ?1 AND worker > ''";
        self.db.change(sql, [unique]).map(drop)
    }
}
