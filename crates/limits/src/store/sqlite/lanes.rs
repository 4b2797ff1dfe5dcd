//! Which lane may start a task next.

use std::cell::Cell;

use rusqlite::{Connection, Result, params};

use super::schema::Statements;
use crate::exchange::CONSTANTS;

/// The lanes at one moment.
pub(super) struct Lanes<'a> {
    pub db: &'a Connection,
    pub now: f64,
    pub serial: Cell<i64>,
}

/// A lane whose first entry may start.
pub(super) struct Ready {
    pub lane: String,
    pub turn: i64,
    /// Since when its rate allows that.
    pub due: f64,
}

impl Lanes<'_> {
    /// The last place of a rank.
    pub(super) fn next_place(&self, rank: i64) -> i64 {
        self.serial.set(self.serial.get() + 1);
        rank * CONSTANTS.rank + self.serial.get()
    }

    /// Changes the numbers of entries.
    pub(super) fn count(&self, source: &str, lane: &str, waiting: i64, running: i64) -> Result<()> {
        let sql =
            "UPDATE celeriac_limit_source SET waiting = waiting + ?2, running = running + ?3 WHERE name = ?1";
        self.db.change(sql, params![source, waiting, running])?;
        let sql = "INSERT INTO celeriac_limit_lane (name, waiting) VALUES (?1, ?2)
                   ON CONFLICT (name) DO UPDATE SET waiting = waiting + ?2";
        self.db.change(sql, params![lane, waiting]).map(drop)
    }

    /// Gives a lane that has changed a turn, if a permit is free. Unless it `keeps_turn`, that is the last one.
    pub(super) fn place(&self, lane: &str, keeps_turn: bool) -> Result<()> {
        let db = self.db;
        let running: i64 =
            db.value("SELECT count(*) FROM celeriac_limit_permit WHERE lane = ?1", [lane])?.unwrap_or(0);
        let sql = "SELECT source, rate, position, concurrency FROM celeriac_limit_entry JOIN celeriac_limit_source ON name = source
                   WHERE lane = ?1 AND permit IS NULL ORDER BY position LIMIT 1";
        let head: Option<(String, String, i64, i64)> = db.one(sql, [lane], |row| row.try_into())?;
        match head {
            None if running == 0 => db.change("DELETE FROM celeriac_limit_lane WHERE name = ?1", [lane]),
            Some((source, rate, position, limit)) if limit == 0 || running < limit => {
                let turn: Option<i64> =
                    db.value("SELECT turn FROM celeriac_limit_lane WHERE name = ?1", [lane])?;
                let rank = position / CONSTANTS.rank;
                let kept =
                    turn.filter(|_| keeps_turn).map(|turn| rank * CONSTANTS.rank + turn % CONSTANTS.rank);
                db.change(
                    "INSERT OR IGNORE INTO celeriac_limit_ready VALUES (?1, ?2, ?3)",
                    params![source, rate, self.now],
                )?;
                let sql = "UPDATE celeriac_limit_lane SET source = ?2, rate = ?3, turn = ?4 WHERE name = ?1";
                db.change(sql, params![lane, source, rate, kept.unwrap_or_else(|| self.next_place(rank))])
            }
            _ => {
                let sql = "INSERT INTO celeriac_limit_lane (name, waiting) VALUES (?1, 0)
                           ON CONFLICT (name) DO UPDATE SET turn = NULL";
                db.change(sql, [lane])
            }
        }
        .map(drop)
    }

    /// The lane of a source whose turn it is, or else the time at which there may be one.
    pub(super) fn first(&self, source: &str) -> Result<std::result::Result<Ready, Option<f64>>> {
        let (db, interval) = (self.db, self.interval(source)?);
        loop {
            let sql =
                "SELECT rate, due FROM celeriac_limit_ready WHERE source = ?1 ORDER BY due, rate LIMIT 1";
            let Some((rate, due)) = db.one(sql, [source], |row| <(String, f64)>::try_from(row))? else {
                return Ok(Err(None));
            };
            let sql = "SELECT name, turn FROM celeriac_limit_lane WHERE source = ?1 AND rate = ?2 AND turn IS NOT NULL ORDER BY turn LIMIT 1";
            let Some((lane, turn)) = db.one(sql, [source, &rate], |row| row.try_into())? else {
                db.change(
                    "DELETE FROM celeriac_limit_ready WHERE source = ?1 AND rate = ?2",
                    [source, &rate],
                )?;
                continue;
            };
            if due > self.now {
                return Ok(Err(Some(due)));
            }
            match self.last_start(&rate)?.map_or(0.0, |last| last + interval) {
                due if due <= self.now => return Ok(Ok(Ready { lane, turn, due })),
                due => self.look_again(source, &rate, due)?,
            }
        }
    }

    /// The time until a source allows the next start.
    pub(super) fn due_in(&self, source: &str) -> Result<Option<f64>> {
        Ok(self.first(source)?.map_or_else(|due| due.map(|due| due - self.now), |_| Some(0.0)))
    }

    pub(super) fn look_again(&self, source: &str, rate: &str, at: f64) -> Result<()> {
        let sql = "UPDATE celeriac_limit_ready SET due = ?3 WHERE source = ?1 AND rate = ?2";
        self.db.change(sql, params![source, rate, at]).map(drop)
    }

    /// The seconds between two starts of a source.
    pub(super) fn interval(&self, source: &str) -> Result<f64> {
        Ok(self
            .db
            .value("SELECT interval / 1e6 FROM celeriac_limit_source WHERE name = ?1", [source])?
            .unwrap_or(0.0))
    }

    pub(super) fn last_start(&self, rate: &str) -> Result<Option<f64>> {
        self.db.value("SELECT last FROM celeriac_limit_rate WHERE key = ?1", [rate])
    }

    pub(super) fn set_last_start(&self, source: &str, rate: &str, last: Option<f64>) -> Result<()> {
        let sql = "INSERT OR REPLACE INTO celeriac_limit_rate
                   SELECT ?2, ?3, ?4 + interval / 1e6 + 60 FROM celeriac_limit_source WHERE name = ?1";
        self.db.change(sql, params![source, rate, last, self.now])?;
        self.look_again(source, rate, self.now)
    }
}
