//! Answers a [`Query`].

use rusqlite::{Connection, Result, Row, params};

use super::schema::{Clock, Statements};
use crate::exchange::{Backlog, Rule};
use crate::listing::{Entry, Lane, Listing, Query};

pub(super) fn run(connection: &mut Connection, query: &Query) -> Result<Listing> {
    let db = connection.transaction()?;
    let now = Clock::read(&db)?.now;
    let name = |row: &Row<'_>| row.get::<_, String>(0);
    let longest = db.all(
        "SELECT name FROM celeriac_limit_lane ORDER BY waiting DESC, name DESC LIMIT ?1",
        [query.lanes],
        name,
    )?;
    let lanes = longest.iter().chain(&query.named).filter_map(|name| lane(&db, name, query, now).transpose());
    Ok(Listing {
        workers: db.all("SELECT hostname FROM celeriac_limit_client WHERE hostname != ''", [], name)?,
        client_count: db.value("SELECT count(*) FROM celeriac_limit_client", [])?.map_or(0, count),
        backlogs: backlogs(&db)?,
        lane_count: db.value("SELECT count(*) FROM celeriac_limit_lane", [])?.map_or(0, count),
        lanes: lanes.collect::<Result<_>>()?,
    })
}

pub(super) fn backlogs(db: &Connection) -> Result<Vec<Backlog>> {
    db.all("SELECT name, concurrency, interval, waiting, running FROM celeriac_limit_source", [], |row| {
        let (source, concurrency, interval, waiting, running): (String, _, _, _, _) = row.try_into()?;
        let rule = Rule { concurrency, interval: count(interval) };
        Ok(Backlog {
            source: source.into(),
            rule,
            waiting: count(waiting),
            running: count(running),
            due_in: None,
        })
    })
}

fn lane(db: &Connection, name: &str, query: &Query, now: f64) -> Result<Option<Lane>> {
    let sql = "SELECT waiting, (SELECT count(*) FROM celeriac_limit_permit WHERE lane = ?1) FROM celeriac_limit_lane WHERE name = ?1";
    let Some((waiting, running)) = db.one(sql, [name], |row| row.try_into())? else { return Ok(None) };
    let entry = |row: &Row<'_>| {
        let (id, task_id, source, rate, worker, since): (_, _, String, _, _, f64) = row.try_into()?;
        Ok(Entry { id, task_id, source: source.into(), rate, worker, seconds: now - since })
    };
    let holders =
        "SELECT id, task_id, source, rate, worker, coalesce(started, since) FROM celeriac_limit_entry
                   WHERE id IN (SELECT entry FROM celeriac_limit_permit WHERE lane = ?1) LIMIT ?2";
    let next = "SELECT id, task_id, source, rate, worker, since FROM celeriac_limit_entry
                WHERE lane = ?1 AND permit IS NULL ORDER BY position LIMIT ?2 OFFSET ?3";
    Ok(Some(Lane {
        name: name.to_owned(),
        running: count(running),
        waiting: count(waiting),
        holders: db.all(holders, params![name, query.entries], entry)?,
        next: db.all(next, params![name, query.entries, query.offset.cast_signed()], entry)?,
    }))
}

fn count(number: i64) -> u64 {
    number.try_into().unwrap_or(0)
}
