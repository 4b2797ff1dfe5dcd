//! A transaction of one connection, and its shortcuts for queries. The files beside this one add its operations.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use celeriac_broker::Error;
use rusqlite::{Connection, OptionalExtension};

use super::effect::Effect;
use crate::session_state::{Session, Sessions};

pub(crate) struct Transaction<'a> {
    pub db: &'a Connection,
    pub path: &'a Path,
    /// This connection's id, which the rows of its leases and consumers carry.
    pub owner: i64,
    /// Milliseconds since the epoch.
    pub now: i64,
    pub sessions: &'a Sessions,
    /// The changes in memory that the database thread applies after the commit.
    pub effects: Vec<Effect>,
}

/// Milliseconds since the epoch.
pub(crate) fn now() -> i64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX)
}

impl<'a> Transaction<'a> {
    pub(crate) fn new(db: &'a Connection, path: &'a Path, owner: i64, sessions: &'a Sessions) -> Self {
        Transaction { db, path, owner, now: now(), sessions, effects: Vec::new() }
    }

    pub(crate) fn session(&self, id: u64) -> Result<&'a Session, Error> {
        self.sessions.get(&id).ok_or_else(|| Error::Lost("the session is closed".to_owned()))
    }

    pub(crate) fn execute(&self, sql: &str, params: impl rusqlite::Params) -> rusqlite::Result<usize> {
        self.db.prepare_cached(sql)?.execute(params)
    }

    /// The first row, if there is one.
    pub(crate) fn row<T>(
        &self,
        sql: &str,
        params: impl rusqlite::Params,
        read: impl FnOnce(&rusqlite::Row<'_>) -> rusqlite::Result<T>,
    ) -> rusqlite::Result<Option<T>> {
        self.db.prepare_cached(sql)?.query_row(params, read).optional()
    }

    /// Whether a query finds a row.
    pub(crate) fn exists(&self, sql: &str, params: impl rusqlite::Params) -> rusqlite::Result<bool> {
        self.db.prepare_cached(sql)?.exists(params)
    }

    /// The first column of every row.
    pub(crate) fn column<T: rusqlite::types::FromSql>(
        &self,
        sql: &str,
        params: impl rusqlite::Params,
    ) -> rusqlite::Result<Vec<T>> {
        self.db.prepare_cached(sql)?.query_map(params, |row| row.get(0))?.collect()
    }
}
