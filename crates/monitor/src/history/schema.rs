//! The tables of the history's SQLite file, and how the file is opened and checked.
//!
//! | table | a row for each |
//! |---|---|
//! | `task`, `detail` | task, joined by `seq`. `kept` says that the broker has its failed message, for a retry. |
//! | `scheduled`, `warned` | task that waits for its ETA, or that has warnings |
//! | `link` | member of a group, or task that a step follows |
//! | `log` | part of the lines of a run |
//! | `run` | finished run of a task. `marks` has bits for a failure, a retry and a repetition. |
//! | `minute`, `timing`, `backlog` | period: totals, durations by task name and queue, and the depth of a queue |
//! | `gap` | time in which the monitor may have missed events |
//! | `change`, `description` | join, leave or loss of a worker; worker, with its software and queues |
//! | `paused`, `stopped` | paused queue and worker that has consumed it; the time at which it was told to stop |
//! | `monitor` | file. `complete_until` is the last time at which the monitor had all events. |

use std::path::Path;

use rusqlite::{Connection, OpenFlags};

use crate::error::Error;

/// SQLite's application id, `celm` in ASCII. It tells the file from those of other programs.
const APPLICATION: i32 = 0x6365_6c6d;
const VERSION: i32 = 1;

/// `task` has only numbers, so that any filter is one quick scan. Names are ids of the texts in `label`. `state` is a
/// `State`: up to 2 is unfinished, and 5 is failed. `retried` is 1 after an operator's retry, and 2 after a dismissal.
/// At `check_at`, the monitor asks whether an unfinished task has ended without an event.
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

/// The tables and indexes that were added after celeriac 0.2.0. That release ignores them, so `VERSION` stays the same.
const ADDITIONS: &str = "
CREATE INDEX IF NOT EXISTS task_unfinished ON task (state, queue, worker) WHERE state <= 2;
CREATE TABLE IF NOT EXISTS scheduled (seq INTEGER PRIMARY KEY, queue INTEGER NOT NULL, eta REAL NOT NULL, deaths INTEGER NOT NULL);
CREATE INDEX IF NOT EXISTS scheduled_queue ON scheduled (queue, eta);
CREATE INDEX IF NOT EXISTS scheduled_held ON scheduled (eta) WHERE deaths > 0;
CREATE TABLE IF NOT EXISTS warned (seq INTEGER PRIMARY KEY);
CREATE TABLE IF NOT EXISTS run (
    seq INTEGER NOT NULL, number INTEGER NOT NULL, at REAL NOT NULL, name INTEGER NOT NULL, worker INTEGER NOT NULL,
    software INTEGER NOT NULL, marks INTEGER NOT NULL, error INTEGER NOT NULL, seconds REAL,
    PRIMARY KEY (seq, number)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS description (worker TEXT PRIMARY KEY, software TEXT, queues TEXT) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS backlog (
    queue TEXT NOT NULL, minute INTEGER NOT NULL, depth INTEGER NOT NULL, since REAL, at REAL NOT NULL,
    PRIMARY KEY (queue, minute)
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS timing (
    seconds INTEGER NOT NULL, start INTEGER NOT NULL, name TEXT NOT NULL, queue TEXT NOT NULL, json TEXT NOT NULL,
    UNIQUE (seconds, start, name, queue)
);
CREATE INDEX IF NOT EXISTS timing_name ON timing (name, seconds, start);
CREATE TABLE IF NOT EXISTS log (
    position INTEGER PRIMARY KEY, id TEXT NOT NULL, began INTEGER NOT NULL, worker TEXT NOT NULL, json TEXT NOT NULL
);
CREATE INDEX IF NOT EXISTS log_task ON log (id);
CREATE TABLE IF NOT EXISTS stopped (queue TEXT NOT NULL, worker TEXT NOT NULL, at REAL NOT NULL, PRIMARY KEY (queue, worker));
";

/// A later addition, which is filled from the tasks that the file has.
const LINKS: &str = "
CREATE TABLE link (
    id TEXT NOT NULL, is_member INTEGER NOT NULL, seq INTEGER NOT NULL, PRIMARY KEY (id, is_member, seq)
) WITHOUT ROWID;
INSERT INTO link SELECT json ->> 'group_id', 1, seq FROM detail
    WHERE instr(json, 'group_id') AND json ->> 'group_id' IS NOT NULL;
";

/// Opens the history of a monitor that may be running.
pub(crate) fn open_to_read(path: &Path) -> Result<Connection, Error> {
    let open = || -> Result<Connection, Box<dyn std::error::Error>> {
        std::fs::File::open(path)
            .map_err(|error| format!("{error}; name the file of a monitor with --db"))?;
        let connection =
            Connection::open_with_flags(std::path::absolute(path)?, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
        let number = |sql| connection.query_row(sql, [], |row| row.get::<_, i32>(0));
        // Readers do without the `ADDITIONS` that follow `timing_name`.
        let additions = number("SELECT count(*) FROM sqlite_schema WHERE name = 'timing_name'")?;
        match (number("PRAGMA application_id")?, number("PRAGMA user_version")?, additions) {
            (APPLICATION, VERSION, 1) => Ok(connection),
            (APPLICATION, ..) => Err("a monitor of another version of celeriac has this history")?,
            _ => Err("this file is not a celeriac monitor history")?,
        }
    };
    open().map_err(|error| Error::Open { path: path.display().to_string(), reason: error.to_string() })
}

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
    let links = if connection.table_exists(None, "link")? { "" } else { LINKS };
    connection.execute_batch(&format!("BEGIN; {ADDITIONS} {links} COMMIT;"))?;
    Ok(connection)
}
