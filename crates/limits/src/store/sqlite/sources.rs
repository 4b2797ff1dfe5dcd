//! Keeps the sources of different brokers apart, and records which sources have workers. A source is a queue with the
//! name of a task. A broker may have several names, which a request lists in `brokers`.

use rusqlite::{Connection, Result, params};

use super::schema::{Clock, Statements};
use crate::exchange::{CONSTANTS, Exchange, Source};

/// Registers the name `own`, and returns the names of all brokers, the oldest first. If there are too many, old names
/// are deleted, but never the first.
pub(super) fn brokers(db: &Connection, own: Option<&String>) -> Result<Vec<String>> {
    if let Some(own) = own
        && db.change("INSERT OR IGNORE INTO celeriac_limit_broker (name) VALUES (?1)", [own])? > 0
    {
        let sql = "DELETE FROM celeriac_limit_broker WHERE seq BETWEEN 2 AND last_insert_rowid() - ?1";
        db.change(sql, [CONSTANTS.brokers])?;
    }
    db.all("SELECT name FROM celeriac_limit_broker ORDER BY seq", [], |row| row.get(0))
}

/// Rewrites a request so that it cannot collide with those of other brokers. A source that belongs to another broker
/// gets this broker's name as its tag. Unique keys get `@` and that name, unless this is the store's oldest broker.
pub(super) fn make_own(db: &Connection, request: &mut Exchange) -> Result<()> {
    let Exchange { brokers: own, serves, rests, wants, offers, .. } = request;
    let offered = offers.iter_mut().map(|offer| &mut offer.source);
    for source in wants.iter_mut().map(|want| &mut want.source).chain(offered).chain(serves).chain(rests) {
        let sql = "SELECT broker FROM celeriac_limit_source WHERE name = ?1";
        if db.value(sql, [String::from(source.clone())])?.is_some_and(|owner| !own.contains(&owner)) {
            source.tag = own.first().cloned();
        }
    }
    let mut uniques =
        offers.iter_mut().map(|offer| &mut offer.keys.unique).filter(|key| !key.is_empty()).peekable();
    if uniques.peek().is_some()
        && let Some((1.., name)) =
            brokers(db, own.first())?.iter().enumerate().find(|(_, name)| own.contains(name))
    {
        uniques.for_each(|key| key.extend(["@", name]));
    }
    Ok(())
}

/// Assigns a source without a broker to the broker with the names `own`. If the source has tasks that celeriac 0.3
/// stored, their broker is unknown, so it is only assigned if the store knows no other broker.
pub(super) fn claim(db: &Connection, source: &str, own: &[String]) -> Result<()> {
    let sql = "SELECT waiting + running = 0 FROM celeriac_limit_source WHERE name = ?1 AND broker IS NULL";
    if let Some(is_empty) = db.value::<bool>(sql, [source])?
        && (is_empty || brokers(db, None)?.iter().all(|name| own.contains(name)))
    {
        db.change(
            "UPDATE celeriac_limit_source SET broker = ?2 WHERE name = ?1",
            params![source, own.first()],
        )?;
    }
    Ok(())
}

/// Records when a worker last ran each source (`served`), and when one last did so without holding it back (`wanted`).
/// The request's `rests` are the sources that it holds back. A source is unserved if no worker has run it for a lease's
/// time. Then, or while all workers hold it back, it `is_passed`: other tasks of a lane may overtake its tasks.
pub(super) fn note_service(db: &Connection, clock: &Clock, request: &Exchange) -> Result<()> {
    // `clock.lease` is the current time in seconds on a clock that skips outages. `CONSTANTS.lease` is a duration.
    let lapsed = clock.lease - CONSTANTS.lease;
    db.change(
        "UPDATE celeriac_limit_source SET served = ?1, wanted = ?1 WHERE wanted IS NULL",
        [clock.lease],
    )?;
    let wanted = request.wants.iter().filter(|want| want.count > 0).map(|want| &want.source);
    // These times are written once a second at most.
    for source in wanted.chain(&request.serves).map(Source::clone).map(String::from) {
        let sql =
            "UPDATE celeriac_limit_source SET served = ?2, wanted = ?2 WHERE name = ?1 AND wanted + 1 <= ?2";
        db.change(sql, params![source, clock.lease])?;
    }
    for source in request.rests.iter().cloned().map(String::from) {
        db.change(
            "UPDATE celeriac_limit_source SET served = ?2 WHERE name = ?1",
            params![source, clock.lease],
        )?;
    }
    // A worker that wants a source sends a request within `max_step` seconds, and `wanted` may lag by one more second.
    // So if `served` is further ahead than that, all workers hold the source back.
    let sql = "UPDATE celeriac_limit_source SET (is_unserved, is_passed) = (served < ?1, served < ?1 OR served > wanted + ?2)
               WHERE (is_unserved, is_passed) != (served < ?1, served < ?1 OR served > wanted + ?2)";
    if db.change(sql, [lapsed, CONSTANTS.max_step + 1.0])? > 0 {
        // A flag has changed. `review` is when a lane's order is checked again (`passing.rs`), and 0 means at once.
        db.change("UPDATE celeriac_limit_passing SET review = 0", [])?;
    }
    Ok(())
}
