//! Lets an entry (a stored task) that can start pass the entries before it in its lane that cannot.
//!
//! A *source* is a queue with the name of a task, and a *rate key* is the key under which starts count for a rate
//! limit. A lane's *turn* is its position among the lanes that may start.
//!
//! | term | meaning |
//! |---|---|
//! | group | the entries of a lane with the same source and rate key; a lane with one group needs no passing |
//! | head | the first entry of a lane |
//! | front | the entry that passes the head, and for that has a position just before it |
//! | review | the time at which the lane is arranged again, since the head or the front may be due by then |
//!
//! A head that waits for its rate, or has no worker, is passed by the entry that can start soonest. The lane's turn is
//! saved for the head. A head that was passed for long is protected for a moment, if its rate is due by then.

use rusqlite::{Result, Row, params};

use super::lanes::Lanes;
use super::schema::Statements;
use crate::exchange::CONSTANTS;

/// The due time of an entry that no worker would take now.
const NEVER: f64 = 1e15;
/// A search first tries this many entries from the start of the lane. If none can start, it reads each group's first.
const NEAR: u32 = 16;
/// Reading all groups is slow if there are many. So for this many seconds afterwards, a search resumes at the position
/// of the last front, and tries this many entries there before it reads all groups again.
const RESUMED: (f64, u32) = (1.0, 128);

struct Waiting {
    id: String,
    source: String,
    rate: String,
    position: i64,
}

fn waiting(row: &Row<'_>) -> Result<Waiting> {
    let (id, source, rate, position) = row.try_into()?;
    Ok(Waiting { id, source, rate, position })
}

impl Lanes<'_> {
    /// Chooses the front of a lane. `running` counts the lane's permits. Returns the lane's turn: the one that was
    /// saved for the head if nothing passes the head any more, or else `turn`.
    pub(super) fn arrange(&self, lane: &str, running: i64, turn: Option<i64>) -> Result<Option<i64>> {
        // After `max_passed` seconds of being passed, a head may be protected for `window` seconds.
        let (db, now, (max_passed, window)) = (self.db, self.now, CONSTANTS.passing);
        // A recent search can be resumed, unless a change among the workers has set `review` to 0.
        let sql = "SELECT cursor, searched FROM celeriac_limit_passing WHERE lane = ?1 AND searched > ?2 AND review > 0";
        let mut resumed = db.one(sql, params![lane, now - RESUMED.0], |row| row.try_into())?;
        let passed = self.undo_passing(lane)?;
        // A lane with fewer than two groups needs no passing.
        let Some(group) = self.next_group(lane, None)? else { return Ok(turn) };
        if self.next_group(lane, Some(&group))?.is_none() {
            return Ok(turn);
        }
        let head = self.entries_from(lane, 0, 1)?.pop().unwrap_or(group);
        // Since when this head has been passed, and its saved turn.
        let mut passed = passed.filter(|(id, ..)| *id == head.id).map(|(_, since, turn)| (since, turn));
        let (due, mut front, mut review) = (self.due(&head)?, None, NEVER);
        let sql = "SELECT concurrency = 0 OR concurrency > ?2 FROM celeriac_limit_source WHERE name = ?1";
        // Passing only helps if the head has no worker, or has a free permit and so waits for its rate alone.
        if due == NEVER || db.value(sql, params![head.source, running])? == Some(true) {
            // Other lanes with the same rate key may take every start while a front runs here. So a head that was
            // passed for long gets a `since` in the future, until which nothing passes it.
            if let Some((since, _)) =
                passed.as_mut().filter(|(since, _)| now >= *since + max_passed && due <= now + window)
            {
                *since = now + window;
            }
            if due > now && passed.is_none_or(|(since, _)| since <= now) {
                front = self.search(lane, &mut resumed)?.filter(|(sooner, _)| *sooner < due);
            }
            // Without a front, only a head with a rate limit becomes due by itself, and so needs a review.
            if front.is_some() || self.interval(&head.source)? > 0.0 {
                // The more lanes need reviews, the later each comes, which keeps them within `reviews.1` a second.
                let count: f64 = db.value("SELECT count(*) FROM celeriac_limit_passing", [])?.unwrap_or(0.0);
                review =
                    front.as_ref().map_or(due, |(sooner, _)| *sooner) + window + count / CONSTANTS.reviews.1;
            }
        }
        let (front, position) = front.map(|(_, front)| (front.id, front.position)).unzip();
        if front.is_some() {
            // If the lane has no turn to save, `next_place` makes one behind all others.
            passed.get_or_insert_with(|| (now, turn.unwrap_or_else(|| self.next_place(/* rank */ 0))));
            db.change(
                "UPDATE celeriac_limit_entry SET position = ?2 WHERE id = ?1",
                params![front, head.position - 1],
            )?;
        }
        let ((since, kept), (cursor, searched)) = (passed.unzip(), resumed.unzip());
        // Columns: lane, review, front, position (the front's original one), head, since, turn, cursor, searched.
        let sql = "INSERT INTO celeriac_limit_passing VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)";
        db.change(sql, params![lane, review, front, position, head.id, since, kept, cursor, searched])?;
        Ok(kept.filter(|_| front.is_none()).or(turn))
    }

    /// Moves the front back to its original position. Returns the head that was passed, since when, and its turn.
    pub(super) fn undo_passing(&self, lane: &str) -> Result<Option<(String, f64, i64)>> {
        let sql = "SELECT front, position, head, since, turn FROM celeriac_limit_passing WHERE lane = ?1";
        let Some((front, position, head, since, turn)) = self.db.one(sql, [lane], |row| {
            <(Option<String>, Option<i64>, Option<String>, Option<f64>, Option<i64>)>::try_from(row)
        })?
        else {
            return Ok(None);
        };
        self.db.change(
            "UPDATE celeriac_limit_entry SET position = ?2 WHERE id = ?1",
            params![front, position],
        )?;
        self.db.change("DELETE FROM celeriac_limit_passing WHERE lane = ?1", [lane])?;
        Ok(head.zip(since).zip(turn).map(|((head, since), turn)| (head, since, turn)))
    }

    /// The first of the entries that can start soonest, and when. `resumed` has the position and the time of the last search.
    fn search(&self, lane: &str, resumed: &mut Option<(i64, f64)>) -> Result<Option<(f64, Waiting)>> {
        for entry in self.entries_from(lane, 0, NEAR)? {
            if self.due(&entry)? <= self.now {
                return Ok(Some((self.now, entry)));
            }
        }
        if let Some((cursor, _)) = resumed {
            for entry in self.entries_from(lane, *cursor, RESUMED.1)? {
                if self.due(&entry)? <= self.now {
                    // The first entry of this one's group is due too, and goes first to keep the group's order.
                    *cursor = entry.position;
                    return Ok(self
                        .group_from(lane, &entry.source, &entry.rate)?
                        .map(|first| (self.now, first)));
                }
            }
        }
        let mut firsts: Vec<(f64, Waiting)> = Vec::new();
        while let Some(entry) = self.next_group(lane, firsts.last().map(|(_, entry)| entry))? {
            firsts.push((self.due(&entry)?, entry));
        }
        let has_many = firsts.len() > NEAR as usize;
        let best =
            firsts.into_iter().min_by(|a, b| a.0.total_cmp(&b.0).then(a.1.position.cmp(&b.1.position)));
        *resumed = best.as_ref().filter(|_| has_many).map(|(_, entry)| (entry.position, self.now));
        Ok(best)
    }

    /// When its rate allows a start, from now on. [`NEVER`] if its source `is_passed`: no worker runs or wants it.
    fn due(&self, entry: &Waiting) -> Result<f64> {
        let sql = "SELECT interval / 1e6 FROM celeriac_limit_source WHERE name = ?1 AND NOT is_passed";
        let Some(interval) = self.db.value(sql, [&entry.source])? else { return Ok(NEVER) };
        Ok(self.rate_due(&entry.rate, interval)?.max(self.now))
    }

    fn entries_from(&self, lane: &str, position: i64, count: u32) -> Result<Vec<Waiting>> {
        let sql = "SELECT id, source, rate, position FROM celeriac_limit_entry
                   WHERE lane = ?1 AND permit IS NULL AND position >= ?2 ORDER BY position LIMIT +?3";
        self.db.all(sql, params![lane, position, count], waiting)
    }

    /// The first entry of the group that sorts after that of `after`. Appending a null character gives the next
    /// possible rate key. With `>` instead, SQLite would step through all entries of the current group.
    fn next_group(&self, lane: &str, after: Option<&Waiting>) -> Result<Option<Waiting>> {
        let (source, rate) =
            after.map(|entry| (&*entry.source, format!("{}\0", entry.rate))).unwrap_or_default();
        self.group_from(lane, source, &rate)
    }

    fn group_from(&self, lane: &str, source: &str, rate: &str) -> Result<Option<Waiting>> {
        let sql = "SELECT id, source, rate, position FROM celeriac_limit_entry
                   WHERE lane = ?1 AND permit IS NULL AND (source, rate) >= (?2, ?3) ORDER BY source, rate, position LIMIT 1";
        self.db.one(sql, [lane, source, rate], waiting)
    }
}
