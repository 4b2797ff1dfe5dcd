//! The depth of each queue by the minute. A minute in which it was empty has no row.

use rusqlite::{Connection, OptionalExtension, Result, params};

/// Records a sample, of which each minute keeps the largest depth. The oldest message has waited at least since
/// `since`.
pub(crate) fn note(db: &Connection, queue: &str, depth: u64, since: Option<f64>, now: f64) -> Result<()> {
    let sql = "INSERT INTO backlog VALUES (?1, ?2, ?3, ?4, ?5)
        ON CONFLICT DO UPDATE SET depth = max(depth, ?3), since = ?4, at = ?5";
    db.prepare_cached(sql)?.execute(params![queue, now as i64 / 60, depth as i64, since, now]).map(drop)
}

/// The largest depth in each of `count` periods of `minutes` each. `first` is their start, in minutes since 1970.
pub(crate) fn depths(
    db: &Connection,
    queue: &str,
    first: i64,
    minutes: i64,
    count: usize,
) -> Result<Vec<u64>> {
    let sql = "SELECT (minute - ?2) / ?3 AS period, max(depth) FROM backlog WHERE queue = ?1 AND minute >= ?2 GROUP BY period";
    let (mut select, mut periods) = (db.prepare_cached(sql)?, vec![0; count]);
    for row in select.query_map(params![queue, first, minutes], |row| Ok((row.get(0)?, row.get(1)?)))? {
        let (period, depth): (i64, i64) = row?;
        if let Some(slot) = periods.get_mut(period as usize) {
            *slot = depth.unsigned_abs();
        }
    }
    Ok(periods)
}

/// A lower bound for the age of the oldest message at the last sample, if that was within half a minute.
pub(crate) fn least_age(db: &Connection, queue: &str, now: f64) -> Result<Option<f64>> {
    let sql = "SELECT iif(at > ?2 - 30, at - since, NULL) FROM backlog WHERE queue = ?1 ORDER BY minute DESC LIMIT 1";
    Ok(db.query_row(sql, params![queue, now], |row| row.get(0)).optional()?.flatten())
}
