//! Decides which lane may start a task next.
//!
//! An *entry* is a stored task, and a lane's *front* is the entry that starts next. A *source* is a queue with the name
//! of a task, and a *rate key* is the key under which starts count for a rate limit.
//!
//! To *place* a lane is to note the source and the rate key of its front, and to give the lane a *turn*: its position
//! among the lanes that wait for nothing but that rate key. A lane without a free permit has no turn. The table `ready`
//! has the rate keys for which lanes wait, and the table `passing` has the time at which a lane is placed again.

use std::cell::Cell;

use rusqlite::{Connection, Result, params};

use super::schema::Statements;
use super::unique::runner_of;
use crate::exchange::CONSTANTS;

pub(super) struct Lanes<'a> {
    pub db: &'a Connection,
    pub now: f64,
    /// The counter from which positions and turns are made.
    pub serial: Cell<i64>,
}

/// When a source allows the next start.
pub(super) enum Next {
    Now(Ready),
    NotBefore(f64),
    /// None of its lanes has a turn.
    Unknown,
}

/// A lane whose first entry may start.
pub(super) struct Ready {
    pub lane: String,
    pub turn: i64,
    /// Since when its rate allows that.
    pub due: f64,
}

impl Lanes<'_> {
    /// A new position or turn, behind all others of this rank. The rank is the task's priority, and lower comes first.
    /// `CONSTANTS.rank` exceeds every serial number, so a division by it gives the rank back.
    pub(super) fn next_place(&self, rank: i64) -> i64 {
        self.serial.set(self.serial.get() + 1);
        rank * CONSTANTS.rank + self.serial.get()
    }

    /// Adds to the counts of waiting and running entries. `still` is since when a lane has waited without a start.
    pub(super) fn count(&self, source: &str, lane: &str, waiting: i64, running: i64) -> Result<()> {
        let sql =
            "UPDATE celeriac_limit_source SET waiting = waiting + ?2, running = running + ?3 WHERE name = ?1";
        self.db.change(sql, params![source, waiting, running])?;
        let sql = "INSERT INTO celeriac_limit_lane (name, waiting, still) VALUES (?1, ?2, ?3)
                   ON CONFLICT (name) DO UPDATE
                   SET waiting = waiting + ?2, still = iif(?2 < 0 OR waiting = 0 OR still IS NULL, ?3, still)";
        self.db.change(sql, params![lane, waiting, self.now]).map(drop)
    }

    /// Moves an entry to the lane of its unique key, or back to its `home`, the lane it came from. The caller then
    /// places both lanes.
    pub(super) fn shift(&self, id: &str, source: &str, from: &str, to: &str) -> Result<()> {
        let sql =
            "UPDATE celeriac_limit_entry SET lane = ?2, home = iif(substr(?2, 1, 7) = 'unique:', coalesce(home, lane), NULL)
                   WHERE id = ?1";
        self.db.change(sql, [id, to])?;
        self.count(source, from, -1, 0)?;
        self.count(source, to, 1, 0)
    }

    /// Entries wait in the lane of a unique key while another task with that key runs. Once none does, they go home.
    fn place_unique(&self, lane: &str) -> Result<()> {
        let db = self.db;
        if runner_of(db, lane)?.is_none() {
            let sql = "SELECT id, source, home FROM celeriac_limit_entry WHERE lane = ?1 AND permit IS NULL ORDER BY position";
            for (id, source, home) in db.all(sql, [lane], |row| <(String, String, String)>::try_from(row))? {
                self.shift(&id, &source, lane, &home)?;
                self.place(&home, /* keeps_turn */ true)?;
            }
        }
        let sql = "DELETE FROM celeriac_limit_lane
                   WHERE name = ?1 AND NOT EXISTS (SELECT 1 FROM celeriac_limit_entry WHERE lane = ?1 AND permit IS NULL)";
        db.change(sql, [lane])?;
        self.undo_passing(lane)?; // an entry that has moved ahead of others goes back (`passing.rs`)
        if db.change("UPDATE celeriac_limit_lane SET turn = NULL WHERE name = ?1", [lane])? > 0 {
            // Entries still wait. Look again soon, in case the running task vanishes without reporting its end.
            let sql = "INSERT INTO celeriac_limit_passing (lane, review) VALUES (?1, ?2)";
            db.change(sql, params![lane, self.now + CONSTANTS.max_step])?;
        }
        Ok(())
    }

    /// Places the lanes that are due, up to the limit `reviews.0` for one request.
    pub(super) fn review(&self) -> Result<()> {
        let sql = "SELECT lane FROM celeriac_limit_passing WHERE review <= ?1 ORDER BY review LIMIT +?2";
        let lanes = self.db.all(sql, params![self.now, CONSTANTS.reviews.0], |row| row.get(0))?;
        lanes.iter().try_for_each(|lane: &String| self.place(lane, /* keeps_turn */ true))
    }

    /// Gives a changed lane a turn, if a permit is free. It goes behind all others unless it `keeps_turn`.
    pub(super) fn place(&self, lane: &str, keeps_turn: bool) -> Result<()> {
        if lane.starts_with("unique:") {
            return self.place_unique(lane);
        }
        let db = self.db;
        let running: i64 =
            db.value("SELECT count(*) FROM celeriac_limit_permit WHERE lane = ?1", [lane])?.unwrap_or(0);
        let turn = db.value("SELECT turn FROM celeriac_limit_lane WHERE name = ?1", [lane])?;
        // An entry that can start may move ahead of those that cannot (`passing.rs`).
        let turn = self.arrange(lane, running, turn.filter(|_| keeps_turn))?;
        let sql = "SELECT source, rate, position, concurrency FROM celeriac_limit_entry JOIN celeriac_limit_source ON name = source
                   WHERE lane = ?1 AND permit IS NULL ORDER BY position LIMIT 1";
        let front: Option<(String, String, i64, i64)> = db.one(sql, [lane], |row| row.try_into())?;
        // An unused lane is deleted. A lane gets a turn only if its front has a free permit. A limit of 0 is no limit.
        match front {
            None if running == 0 => db.change("DELETE FROM celeriac_limit_lane WHERE name = ?1", [lane]),
            Some((source, rate, position, limit)) if limit == 0 || running < limit => {
                // A kept turn keeps its serial number, but takes the rank of the new front.
                let rank = position / CONSTANTS.rank;
                let kept = turn.map(|turn| rank * CONSTANTS.rank + turn % CONSTANTS.rank);
                db.change(
                    "INSERT OR IGNORE INTO celeriac_limit_ready VALUES (?1, ?2, ?3)", // source, rate, due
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

    /// Finds the lane of a source whose turn it is. On the way it drops rate keys without lanes, and postpones those not yet due.
    pub(super) fn first(&self, source: &str) -> Result<Next> {
        let (db, interval) = (self.db, self.interval(source)?);
        loop {
            let sql =
                "SELECT rate, due FROM celeriac_limit_ready WHERE source = ?1 ORDER BY due, rate LIMIT 1";
            let Some((rate, due)) = db.one(sql, [source], |row| <(String, f64)>::try_from(row))? else {
                return Ok(Next::Unknown);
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
                return Ok(Next::NotBefore(due));
            }
            match self.rate_due(&rate, interval)? {
                due if due <= self.now => return Ok(Next::Now(Ready { lane, turn, due })),
                due => self.look_again(source, &rate, due)?,
            }
        }
    }

    /// The time until a source allows the next start.
    pub(super) fn due_in(&self, source: &str) -> Result<Option<f64>> {
        Ok(match self.first(source)? {
            Next::Now(_) => Some(0.0),
            Next::NotBefore(due) => Some(due - self.now),
            Next::Unknown => None,
        })
    }

    /// Sets the time at which [`first`](Self::first) next checks whether this rate key allows a start.
    pub(super) fn look_again(&self, source: &str, rate: &str, at: f64) -> Result<()> {
        let sql = "UPDATE celeriac_limit_ready SET due = ?3 WHERE source = ?1 AND rate = ?2";
        self.db.change(sql, params![source, rate, at]).map(drop)
    }
}
