//! Opens the file, and creates its tables.

use std::path::Path;
use std::time::Duration;

use rusqlite::{Connection, OpenFlags};

/// A result gets a new `seq` each time it is stored, so that only new results are read for waiting callers.
/// `meta` is the last column because SQLite can then read the others without it.
const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS celeriac_result (
        seq INTEGER PRIMARY KEY AUTOINCREMENT,
        id TEXT NOT NULL UNIQUE,
        state TEXT NOT NULL,
        expires INTEGER,
        meta BLOB NOT NULL
    );
    CREATE INDEX IF NOT EXISTS celeriac_result_expires ON celeriac_result (expires)
        WHERE expires IS NOT NULL;
    CREATE TABLE IF NOT EXISTS celeriac_chord (
        id TEXT NOT NULL PRIMARY KEY,
        size INTEGER,
        counted INTEGER NOT NULL DEFAULT 0,
        claimant TEXT,
        claimed_until INTEGER,
        done INTEGER NOT NULL DEFAULT 0,
        expires INTEGER
    ) WITHOUT ROWID;
    CREATE INDEX IF NOT EXISTS celeriac_chord_expires ON celeriac_chord (expires)
        WHERE expires IS NOT NULL;
    CREATE TABLE IF NOT EXISTS celeriac_chord_part (
        chord TEXT NOT NULL,
        position INTEGER NOT NULL,
        id TEXT NOT NULL,
        meta BLOB NOT NULL,
        PRIMARY KEY (chord, position, id)
    );
";

/// The maximum number of attempts to lock the file, some milliseconds apart: about half a minute.
const MAX_TRIES: i32 = 10_000;
/// The first attempts follow each other quickly.
const QUICK_TRIES: i32 = 30;

pub(super) fn open(path: &Path, synchronous: &str) -> rusqlite::Result<Connection> {
    // SQLite would create the file readable for all users.
    celeriac_broker::private_file::create(path);
    // Without SQLITE_OPEN_URI, so that paths are not read as URIs.
    let flags =
        OpenFlags::SQLITE_OPEN_READ_WRITE | OpenFlags::SQLITE_OPEN_CREATE | OpenFlags::SQLITE_OPEN_NO_MUTEX;
    let mut connection = Connection::open_with_flags(path, flags)?;
    connection.busy_handler(Some(wait_for_lock))?;
    set_wal(&connection)?;
    connection.pragma_update(None, "synchronous", synchronous)?;
    // A negative size is in KiB. The cache holds all pages of a large batch of results, so each is written only once.
    connection.pragma_update(None, "cache_size", -8192)?;
    connection.execute_batch(&format!("BEGIN IMMEDIATE; {SCHEMA} COMMIT;"))?;
    Ok(connection)
}

/// Turns on WAL mode. It retries by itself, since SQLite calls no busy handler if two processes do this at once.
fn set_wal(connection: &Connection) -> rusqlite::Result<()> {
    let mut tries = 0;
    loop {
        match connection.pragma_update(None, "journal_mode", "WAL") {
            Err(error)
                if error.sqlite_error_code() == Some(rusqlite::ErrorCode::DatabaseBusy)
                    && wait_for_lock(tries) =>
            {
                tries += 1;
            }
            done => return done,
        }
    }
}

/// The busy handler: sleeps for 0.1 ms at first and for 1 to 5 ms later, and returns whether to try again. Other
/// processes hold the lock for less than a millisecond. SQLite's own handler would sleep for up to 100 ms, while the
/// tasks whose results wait keep their slots.
fn wait_for_lock(tries: i32) -> bool {
    let micros = if tries < QUICK_TRIES { 100 } else { 1_000 + 1_000 * u64::from(tries.unsigned_abs() % 5) };
    std::thread::sleep(Duration::from_micros(micros));
    tries < MAX_TRIES
}
