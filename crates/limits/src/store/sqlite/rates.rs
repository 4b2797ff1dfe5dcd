//! When a rate key, the key under which starts count for a rate limit, allows the next start. If tasks with different
//! rates share a key, each keeps to its own rate, and all together keep to the fastest.
//!
//! The table `rate` (key, last, kept) has the last start of each key, and the table `start` (rate, interval, last,
//! kept) has it for each interval that is used with the key. A row is deleted at the time `kept`.

use rusqlite::{Result, params};

use super::lanes::Lanes;
use super::schema::Statements;

impl Lanes<'_> {
    /// The seconds between two starts of a source, which is a queue with the name of a task; 0 without a rate.
    pub(super) fn interval(&self, source: &str) -> Result<f64> {
        let sql = "SELECT interval / 1e6 FROM celeriac_limit_source WHERE name = ?1";
        Ok(self.db.value(sql, [source])?.unwrap_or(0.0))
    }

    /// When a task with this interval may start. It waits after each recorded start for the shorter of that start's
    /// interval and its own. After a start whose interval is not recorded, it waits for its own.
    pub(super) fn rate_due(&self, rate: &str, interval: f64) -> Result<f64> {
        let sql = "SELECT max(due) FROM (
                       SELECT last + min(interval, ?2) AS due FROM celeriac_limit_start WHERE rate = ?1
                       UNION ALL SELECT last + ?2 FROM celeriac_limit_rate
                       WHERE key = ?1 AND last NOT IN (SELECT last FROM celeriac_limit_start WHERE rate = ?1))";
        Ok(if interval > 0.0 { self.db.value(sql, params![rate, interval])?.unwrap_or(0.0) } else { 0.0 })
    }

    /// Records that the stored task `id` starts at `last`. Its row keeps that time and the start before, for a refund.
    pub(super) fn charge(&self, id: &str, source: &str, rate: &str, last: f64) -> Result<()> {
        let (db, interval) = (self.db, self.interval(source)?);
        if interval > 0.0 {
            let sql = "UPDATE celeriac_limit_entry
                       SET charged = ?2, before = (SELECT last FROM celeriac_limit_rate WHERE key = ?3) WHERE id = ?1";
            db.change(sql, params![id, last, rate])?;
            let kept = self.now + interval + 60.0;
            db.change(
                "INSERT OR REPLACE INTO celeriac_limit_rate VALUES (?, ?, ?)",
                params![rate, last, kept],
            )?;
            db.change(
                "INSERT OR REPLACE INTO celeriac_limit_start VALUES (?, ?, ?, ?)",
                params![rate, interval, last, kept],
            )?;
        }
        Ok(())
    }

    /// Undoes [`charge`](Self::charge) for a task that has not started after all, unless another start has followed.
    pub(super) fn refund(&self, id: &str) -> Result<()> {
        let sql = "SELECT source, rate, charged, before FROM celeriac_limit_entry WHERE id = ?1 AND charged IS NOT NULL";
        let charge: Option<(String, String, f64, Option<f64>)> =
            self.db.one(sql, [id], |row| row.try_into())?;
        let Some((source, rate, charged, before)) = charge else { return Ok(()) };
        // The start before becomes the last one again. If no interval has it on record, it takes over this one's row,
        // since slow tasks would otherwise wait their whole interval after it.
        let sql = "UPDATE celeriac_limit_start SET last = ?3
                   WHERE rate = ?1 AND last = ?2 AND last = (SELECT last FROM celeriac_limit_rate WHERE key = ?1)
                   AND ?3 NOT IN (SELECT last FROM celeriac_limit_start WHERE rate = ?1)";
        self.db.change(sql, params![rate, charged, before])?;
        self.db.change(
            "DELETE FROM celeriac_limit_start WHERE rate = ?1 AND last = ?2",
            params![rate, charged],
        )?;
        self.db.change(
            "UPDATE celeriac_limit_rate SET last = ?3 WHERE key = ?1 AND last = ?2",
            params![rate, charged, before],
        )?;
        self.look_again(&source, &rate, self.now) // the key may allow a start at once
    }
}
