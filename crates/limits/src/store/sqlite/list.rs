//! Answers a [`Query`], by which operators see the limit store's workers, lanes, unique keys and entries (tasks).

use rusqlite::{Connection, Params, Result, Row, params};

use super::schema::{Clock, Statements};
use super::sources::brokers;
use super::unique::{lock_holder, runner_of};
use crate::exchange::{Backlog, Rule};
use crate::listing::{Entry, Lane, Listing, Lock, Query};

pub(super) fn run(connection: &mut Connection, wall: f64, query: &Query) -> Result<Listing> {
    let db = connection.transaction()?;
    let now = Clock::read(&db, wall)?.now;
    let name = |row: &Row<'_>| row.get::<_, String>(0);
    let longest = db.all(
        "SELECT name FROM celeriac_limit_lane ORDER BY waiting DESC, name DESC LIMIT ?1",
        [query.lanes],
        name,
    )?;
    // The lanes that have gone longest without a start. The column `still` has the time at which that began.
    let still = db.all(
        "SELECT name FROM celeriac_limit_lane WHERE waiting > 0 AND still >= 0 ORDER BY still LIMIT ?1",
        [query.still],
        name,
    )?;
    // The newest unique keys: those of entries, then other locks, then those in the period after a success (`memo`).
    // `at` only sorts: an entry has now (?2) plus the time at which it was stored, a lock has now, and a memo has 0.
    let sql = "SELECT key FROM (
                   SELECT key, ?2 AS at FROM celeriac_limit_lock
                   UNION ALL SELECT unique_key, ?2 + since FROM celeriac_limit_entry WHERE unique_key IS NOT NULL
                   UNION ALL SELECT key, 0 FROM celeriac_limit_memo WHERE ends > ?2
               ) GROUP BY key ORDER BY max(at) DESC LIMIT ?1";
    let newest = db.all(sql, params![query.locks, now], name)?;
    let found =
        query.task_id.as_ref().map(|id| entries(&db, "task_id = ?1 ORDER BY rowid DESC LIMIT 1", [id], now));
    let found = found.transpose()?.and_then(|mut entries| entries.pop());
    let named = query.named.iter().chain(found.iter().map(|entry| &entry.lane));
    let lanes = longest.iter().chain(&still).chain(named.clone());
    Ok(Listing {
        // An operator's client has no hostname.
        workers: db.all("SELECT hostname FROM celeriac_limit_client WHERE hostname != ''", [], name)?,
        client_count: db.value("SELECT count(*) FROM celeriac_limit_client", [])?.map_or(0, count),
        backlogs: backlogs(&db)?,
        lane_count: db.value("SELECT count(*) FROM celeriac_limit_lane", [])?.map_or(0, count),
        lanes: lanes.filter_map(|name| lane(&db, name, query, now).transpose()).collect::<Result<_>>()?,
        locks: newest
            .iter()
            .chain(named)
            .filter_map(|name| lock(&db, name, now).transpose())
            .collect::<Result<_>>()?,
        found,
        brokers: brokers(&db, None)?,
        lost_at: db.value("SELECT lost FROM celeriac_limit_state", [])?,
    })
}

/// The counts and limits of each source, which is a queue with the name of a task.
pub(super) fn backlogs(db: &Connection) -> Result<Vec<Backlog>> {
    let sql = "SELECT name, broker, is_unserved, concurrency, interval, waiting, running FROM celeriac_limit_source";
    db.all(sql, [], |row| {
        Ok(Backlog {
            source: row.get::<_, String>(0)?.into(),
            broker: row.get(1)?,
            is_unserved: row.get(2)?,
            rule: Rule { concurrency: row.get(3)?, interval: count(row.get(4)?) },
            waiting: count(row.get(5)?),
            running: count(row.get(6)?),
            due_in: None,
        })
    })
}

fn entries(db: &Connection, condition: &str, params: impl Params, now: f64) -> Result<Vec<Entry>> {
    // The last column is when it started, or else when a worker got it: `age` seconds before the store did (`since`).
    let columns = "id, task_id, source, lane, unique_key, rate, worker, coalesce(started, since - age)";
    db.all(&format!("SELECT {columns} FROM celeriac_limit_entry WHERE {condition}"), params, |row| {
        let (id, task_id, source, lane, unique, rate, worker, since): (_, _, String, _, _, _, _, f64) =
            row.try_into()?;
        Ok(Entry { id, task_id, source: source.into(), lane, unique, rate, worker, seconds: now - since })
    })
}

fn lane(db: &Connection, name: &str, query: &Query, now: f64) -> Result<Option<Lane>> {
    let sql = "SELECT waiting, (SELECT count(*) FROM celeriac_limit_permit WHERE lane = ?1), iif(waiting, ?2 - still, NULL)
               FROM celeriac_limit_lane WHERE name = ?1";
    let Some((waiting, running, still)) = db.one(sql, params![name, now], |row| row.try_into())? else {
        return Ok(None);
    };
    let holders = "id IN (SELECT entry FROM celeriac_limit_permit WHERE lane = ?1) LIMIT ?2";
    let next = "lane = ?1 AND permit IS NULL ORDER BY position LIMIT ?2 OFFSET ?3";
    Ok(Some(Lane {
        name: name.to_owned(),
        running: count(running),
        waiting: count(waiting),
        still,
        holders: entries(db, holders, params![name, query.entries], now)?,
        next: entries(db, next, params![name, query.entries, query.offset.cast_signed()], now)?,
    }))
}

/// Who has a unique key: the task that runs, else the one with the lock, else a success whose `unique_period` lasts.
fn lock(db: &Connection, name: &str, now: f64) -> Result<Option<Lock>> {
    if let Some((task_id, entry)) = runner_of(db, name)?.or(lock_holder(db, name, now)?) {
        let entry = entries(db, "id = ?1", [entry], now)?.pop();
        return Ok(Some(Lock { name: name.to_owned(), task_id, entry, period: None }));
    }
    db.one(
        "SELECT task_id, ends - ?2 FROM celeriac_limit_memo WHERE key = ?1 AND ends > ?2",
        params![name, now],
        |row| Ok(Lock { name: name.to_owned(), task_id: row.get(0)?, entry: None, period: row.get(1)? }),
    )
}

fn count(number: i64) -> u64 {
    number.try_into().unwrap_or(0)
}
