//! Opens the limit store's SQLite file, and creates its tables. The broker or the result store may use the same file.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rusqlite::{CachedStatement, Connection, OpenFlags, OptionalExtension, Params, Result, Row};

use crate::exchange::CONSTANTS;

/// The tables as of celeriac 0.3. Times are seconds on the store's own clock, and `kept` is when a row expires.
///
/// | table | rows |
/// |---|---|
/// | `clock`, `client`, `permit` | one row with the data's version and the [`Clock`]; the workers; their permits |
/// | `entry`, `stored` | the tasks in the store, and the ids of recent messages, by which repeats are recognized |
/// | `source` | the limits and counts for each pair of a queue and a task's name |
/// | `lane`, `ready` | each lane's turn among those that wait only for a rate limit, and when that limit is next due |
/// | `rate`, `lock` | the last start under each rate limit, and the task that has each unique key |
/// | `adopted` | the name that a machine uses for its broker in place of its own |
const SCHEMA: &str = "
    BEGIN IMMEDIATE;
    CREATE TABLE IF NOT EXISTS celeriac_limit_clock (version, wall, time, lease, serial);
    INSERT INTO celeriac_limit_clock SELECT 1, NULL, 0.0, 0.0, 0 WHERE NOT EXISTS (SELECT 1 FROM celeriac_limit_clock);
    CREATE TABLE IF NOT EXISTS celeriac_limit_client (id TEXT PRIMARY KEY, hostname, lease) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS celeriac_limit_permit (id TEXT PRIMARY KEY, client, entry, lane) WITHOUT ROWID;
    CREATE INDEX IF NOT EXISTS celeriac_limit_permit_lane ON celeriac_limit_permit (lane);
    CREATE TABLE IF NOT EXISTS celeriac_limit_source (
        name TEXT PRIMARY KEY, concurrency, interval, owner, waiting DEFAULT 0, running DEFAULT 0
    ) WITHOUT ROWID;
    CREATE TABLE IF NOT EXISTS celeriac_limit_entry (
        id TEXT PRIMARY KEY, task_id, source, lane, position, rate, until_started, expires, since,
        permit, worker, started, redelivered DEFAULT 0, charged, before, message
    );
    CREATE INDEX IF NOT EXISTS celeriac_limit_entry_lane ON celeriac_limit_entry (lane, position) WHERE permit IS NULL;
    CREATE TABLE IF NOT EXISTS celeriac_limit_stored (seq INTEGER PRIMARY KEY, id TEXT UNIQUE, at);
    CREATE INDEX IF NOT EXISTS celeriac_limit_stored_at ON celeriac_limit_stored (at);
    CREATE TABLE IF NOT EXISTS celeriac_limit_lane (name TEXT PRIMARY KEY, waiting, source, rate, turn) WITHOUT ROWID;
    CREATE INDEX IF NOT EXISTS celeriac_limit_lane_turn ON celeriac_limit_lane (source, rate, turn) WHERE turn IS NOT NULL;
    CREATE TABLE IF NOT EXISTS celeriac_limit_ready (source, rate, due, PRIMARY KEY (source, rate)) WITHOUT ROWID;
    CREATE INDEX IF NOT EXISTS celeriac_limit_ready_due ON celeriac_limit_ready (source, due);
    CREATE TABLE IF NOT EXISTS celeriac_limit_rate (key TEXT PRIMARY KEY, last, kept) WITHOUT ROWID;
    CREATE INDEX IF NOT EXISTS celeriac_limit_rate_kept ON celeriac_limit_rate (kept);
    CREATE TABLE IF NOT EXISTS celeriac_limit_lock (key TEXT PRIMARY KEY, task_id, entry, expires, kept) WITHOUT ROWID;
    CREATE INDEX IF NOT EXISTS celeriac_limit_lock_task ON celeriac_limit_lock (task_id);
    CREATE INDEX IF NOT EXISTS celeriac_limit_lock_entry ON celeriac_limit_lock (entry, kept);
    CREATE TABLE IF NOT EXISTS celeriac_limit_adopted (own TEXT PRIMARY KEY, name, kept) WITHOUT ROWID;
";

/// What was added after 0.3; `redis/keys.lua` and `redis/passing.lua` explain the columns. `state` has the time of the
/// last loss of data, `broker` the brokers' names, `start` the last start for each rate key and interval, `memo` each
/// unique key's last success, and `held` the worker that has a unique task's retry. `passing` lets a task
/// overtake blocked ones in its lane, and existing lanes get a row there so that they are checked for that at once.
const ADDITIONS: &str = "
    CREATE TABLE celeriac_limit_state (own, older, lost);
    INSERT INTO celeriac_limit_state DEFAULT VALUES;
    CREATE TABLE celeriac_limit_broker (seq INTEGER PRIMARY KEY, name TEXT UNIQUE);
    CREATE TABLE celeriac_limit_start (rate, interval, last, kept, PRIMARY KEY (rate, interval)) WITHOUT ROWID;
    CREATE INDEX celeriac_limit_start_kept ON celeriac_limit_start (kept);
    CREATE TABLE celeriac_limit_memo (key TEXT PRIMARY KEY, task_id, ends, kept) WITHOUT ROWID;
    CREATE INDEX celeriac_limit_memo_kept ON celeriac_limit_memo (kept);
    CREATE TABLE celeriac_limit_held (task_id TEXT PRIMARY KEY, client, term, kept) WITHOUT ROWID;
    CREATE INDEX celeriac_limit_held_client ON celeriac_limit_held (client, term);
    CREATE INDEX celeriac_limit_held_kept ON celeriac_limit_held (kept);
    CREATE TABLE celeriac_limit_passing (
        lane TEXT PRIMARY KEY, review, front, position, head, since, turn, cursor, searched
    ) WITHOUT ROWID;
    CREATE INDEX celeriac_limit_passing_review ON celeriac_limit_passing (review);
    INSERT INTO celeriac_limit_passing (lane, review) SELECT name, 0 FROM celeriac_limit_lane;
    ALTER TABLE celeriac_limit_lane ADD COLUMN still;
    ALTER TABLE celeriac_limit_source ADD COLUMN broker;
    ALTER TABLE celeriac_limit_source ADD COLUMN served;
    ALTER TABLE celeriac_limit_source ADD COLUMN wanted;
    ALTER TABLE celeriac_limit_source ADD COLUMN is_passed DEFAULT 0;
    ALTER TABLE celeriac_limit_source ADD COLUMN is_unserved DEFAULT 0;
    ALTER TABLE celeriac_limit_entry ADD COLUMN age DEFAULT 0;
    ALTER TABLE celeriac_limit_entry ADD COLUMN unique_key;
    ALTER TABLE celeriac_limit_entry ADD COLUMN period;
    ALTER TABLE celeriac_limit_entry ADD COLUMN home;
    ALTER TABLE celeriac_limit_entry ADD COLUMN followed DEFAULT 0;
    CREATE INDEX celeriac_limit_entry_group ON celeriac_limit_entry (lane, source, rate, position) WHERE permit IS NULL;
    CREATE INDEX celeriac_limit_entry_unique ON celeriac_limit_entry (unique_key, worker) WHERE unique_key IS NOT NULL;
";

pub(super) fn open(path: &Path, synchronous: &str) -> std::result::Result<Connection, String> {
    celeriac_broker::private_file::create(path);
    let open = || {
        // Without SQLITE_OPEN_URI, so that paths are not read as URIs.
        let flags = OpenFlags::default() - OpenFlags::SQLITE_OPEN_URI;
        let mut connection = Connection::open_with_flags(path, flags)?;
        connection.busy_handler(Some(wait_for_lock))?;
        // SQLite does not call the handler when two processes change the mode at the same time.
        let mut tries = 0..;
        while let Err(error) = connection.pragma_update(None, "journal_mode", "WAL") {
            if error.sqlite_error_code() != Some(rusqlite::ErrorCode::DatabaseBusy)
                || !tries.next().is_some_and(wait_for_lock)
            {
                return Err(error);
            }
        }
        connection.pragma_update(None, "synchronous", synchronous)?;
        let version = install(&connection)?;
        Ok((connection, version))
    };
    match open().map_err(|error| error.to_string())? {
        (_, version) if version > Some(CONSTANTS.version) => {
            Err("a newer version of celeriac has written it".to_owned())
        }
        (connection, _) => Ok(connection),
    }
}

/// Creates the missing tables, and returns the version of the data. It commits the transaction that [`SCHEMA`] begins.
pub(super) fn install(connection: &Connection) -> Result<Option<u32>> {
    connection.set_prepared_statement_cache_capacity(128);
    connection.execute_batch(SCHEMA)?;
    let version: Option<u32> = connection.value("SELECT version FROM celeriac_limit_clock", [])?;
    let added = "SELECT 1 FROM sqlite_schema WHERE name = 'celeriac_limit_state'";
    if version == Some(CONSTANTS.version) && !connection.prepare(added)?.exists([])? {
        connection.execute_batch(ADDITIONS)?;
    }
    connection.execute_batch("COMMIT")?;
    Ok(version)
}

/// Whether an existing file has the tables. It changes nothing.
pub(super) fn is_installed(path: &Path) -> Result<bool> {
    let flags = OpenFlags::default() - OpenFlags::SQLITE_OPEN_URI - OpenFlags::SQLITE_OPEN_CREATE;
    let connection = Connection::open_with_flags(path, flags)?;
    connection.prepare("SELECT 1 FROM sqlite_schema WHERE name = 'celeriac_limit_clock'")?.exists([])
}

/// Sleeps briefly, and returns whether to try for the lock again: for about 3 s in all. SQLite's own handler soon
/// sleeps for 100 ms at a time, during which a worker's slot would stay idle.
fn wait_for_lock(tries: i32) -> bool {
    std::thread::sleep(Duration::from_micros(if tries < 30 { 100 } else { 1_000 }));
    tries < 3_000
}

pub(super) fn wall() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// The store's clock, which never goes back.
pub(super) struct Clock {
    pub wall: f64,
    pub now: f64,
    /// The clock for leases. It advances by at most `max_step` between two requests, so an outage ends no lease.
    pub lease: f64,
    /// The counter from which positions in lanes are made.
    pub serial: i64,
}

impl Clock {
    pub(super) fn read(db: &Connection, wall: f64) -> Result<Self> {
        let mut statement =
            db.prepare_cached("SELECT wall, time, lease, serial FROM celeriac_limit_clock")?;
        let (last, time, lease, serial): (Option<f64>, f64, f64, i64) =
            statement.query_row([], |row| row.try_into())?;
        let step = last.map_or(0.0, |last| (wall - last).max(0.0));
        Ok(Clock { wall, now: time + step, lease: lease + step.min(CONSTANTS.max_step), serial })
    }
}

/// Short forms for statements that are used again.
pub(super) trait Statements {
    fn statement(&self, sql: &str) -> Result<CachedStatement<'_>>;

    fn change(&self, sql: &str, params: impl Params) -> Result<usize> {
        self.statement(sql)?.execute(params)
    }

    fn all<T>(
        &self,
        sql: &str,
        params: impl Params,
        read: impl FnMut(&Row<'_>) -> Result<T>,
    ) -> Result<Vec<T>> {
        self.statement(sql)?.query_map(params, read)?.collect()
    }

    fn one<T>(
        &self,
        sql: &str,
        params: impl Params,
        read: impl FnOnce(&Row<'_>) -> Result<T>,
    ) -> Result<Option<T>> {
        self.statement(sql)?.query_row(params, read).optional()
    }

    /// The first column of the first row, unless that is missing or null.
    fn value<T: rusqlite::types::FromSql>(&self, sql: &str, params: impl Params) -> Result<Option<T>> {
        Ok(self.one(sql, params, |row| row.get(0))?.flatten())
    }

    fn exists(&self, sql: &str, params: impl Params) -> Result<bool> {
        Ok(self.one(sql, params, |_| Ok(()))?.is_some())
    }
}

impl Statements for Connection {
    fn statement(&self, sql: &str) -> Result<CachedStatement<'_>> {
        self.prepare_cached(sql)
    }
}
