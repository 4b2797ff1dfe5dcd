//! The tables, and their version.

use std::path::Path;

use rusqlite::Connection;

/// `celm`: tells the file from those of other programs.
const APPLICATION: i32 = 0x6365_6c6d;
const VERSION: i32 = 1;

/// `task` has only numbers, so that any filter is one quick scan. They stand for the texts in `label`.
const TABLES: &str = "
CREATE TABLE label (id INTEGER PRIMARY KEY, text TEXT NOT NULL UNIQUE);
CREATE TABLE task (
    seq INTEGER PRIMARY KEY AUTOINCREMENT, state INTEGER NOT NULL, name INTEGER NOT NULL, queue INTEGER NOT NULL,
    worker INTEGER NOT NULL, error INTEGER NOT NULL, at REAL NOT NULL, kept INTEGER NOT NULL, retried INTEGER NOT NULL,
    check_at REAL
);
CREATE INDEX task_failed ON task (name, error, at, kept) WHERE state = 5 AND retried = 0;
CREATE INDEX task_kept ON task (kept) WHERE kept = 1;
CREATE INDEX task_open ON task (check_at) WHERE check_at IS NOT NULL;
CREATE TABLE detail (
    seq INTEGER PRIMARY KEY, id TEXT NOT NULL UNIQUE, parent TEXT, received REAL, started REAL,
    args TEXT, kwargs TEXT, result TEXT, exception TEXT, json TEXT NOT NULL
);
CREATE INDEX detail_parent ON detail (parent) WHERE parent IS NOT NULL;
CREATE TABLE minute (
    minute INTEGER PRIMARY KEY, succeeded INTEGER, failed INTEGER, retried INTEGER,
    waits INTEGER, wait_sum REAL, wait_max REAL, runs INTEGER, run_sum REAL, run_max REAL
);
CREATE TABLE gap (start REAL NOT NULL, end REAL NOT NULL);
CREATE TABLE change (at REAL NOT NULL, worker TEXT NOT NULL, kind TEXT NOT NULL, process INTEGER);
CREATE TABLE paused (queue TEXT NOT NULL, worker TEXT NOT NULL, PRIMARY KEY (queue, worker));
CREATE TABLE monitor (id TEXT NOT NULL, complete_until REAL);
";

/// Opens the file for writing, and creates the tables in an empty one. Any other file stays as it is.
pub(super) fn open(path: &Path) -> Result<Connection, Box<dyn std::error::Error>> {
    const FOREIGN: &str = "this file is not a celeriac monitor history; name a new file with --db";
    let mut connection = Connection::open(path)?;
    let number = |sql| connection.query_row(sql, [], |row| row.get::<_, i32>(0));
    let tables = match number("SELECT count(*) FROM sqlite_schema") {
        Err(error) if error.sqlite_error_code() == Some(rusqlite::ErrorCode::NotADatabase) => Err(FOREIGN)?,
        tables => tables?,
    };
    match (tables, number("PRAGMA application_id")?, number("PRAGMA user_version")?) {
        (0, ..) | (_, APPLICATION, VERSION) => {}
        (_, APPLICATION, version) => Err(format!(
            "a newer celeriac wrote this history (version {version}); upgrade celeriac, or name a new \
             file with --db"
        ))?,
        _ => Err(FOREIGN)?,
    }
    // A commit survives the death of the process. A power failure may lose the last ones, and leaves the file whole.
    connection.execute_batch(
        "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA cache_size = -16000;
         PRAGMA wal_autocheckpoint = 10000; PRAGMA journal_size_limit = 50000000;",
    )?;
    if tables == 0 {
        let transaction = connection.transaction()?;
        transaction.execute_batch(TABLES)?;
        transaction.execute("INSERT INTO monitor (id) VALUES (?1)", [uuid::Uuid::new_v4().to_string()])?;
        transaction.execute_batch(&format!(
            "PRAGMA application_id = {APPLICATION}; PRAGMA user_version = {VERSION}"
        ))?;
        transaction.commit()?;
    }
    Ok(connection)
}
