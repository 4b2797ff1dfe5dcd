//! The tables of the file: those of kombu, as SQLAlchemy creates them (`kombu/transport/sqlalchemy/models.py`),
//! and the additions of celeriac, whose names begin with `celeriac_`.
//!
//! An `owner` is a connection to this broker (`owner.rs`). `declared` describes a declaration, for comparing it with
//! later ones. A ledger has the token and the deadline of its `holder`, and of the process that is `next`.

use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rusqlite::Connection;

use crate::database_file::Synchronous;
use crate::transaction_error::is_busy;

/// How long to wait for the transaction of another connection.
const BUSY: Duration = Duration::from_secs(10);

const TABLES: &str = r#"
CREATE TABLE IF NOT EXISTS kombu_queue (
    id INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT,
    name VARCHAR(200),
    UNIQUE (name)
);
CREATE TABLE IF NOT EXISTS kombu_message (
    id INTEGER NOT NULL PRIMARY KEY AUTOINCREMENT,
    visible BOOLEAN,
    timestamp DATETIME,
    payload TEXT NOT NULL,
    version SMALLINT NOT NULL,
    queue_id INTEGER,
    CONSTRAINT "FK_kombu_message_queue" FOREIGN KEY(queue_id) REFERENCES kombu_queue (id)
);
CREATE INDEX IF NOT EXISTS ix_kombu_message_timestamp ON kombu_message (timestamp);
CREATE INDEX IF NOT EXISTS ix_kombu_message_visible ON kombu_message (visible);
CREATE INDEX IF NOT EXISTS ix_kombu_message_timestamp_id ON kombu_message (timestamp, id);

-- Finds the messages of one queue. The indexes of kombu cover all queues together.
CREATE INDEX IF NOT EXISTS celeriac_ready ON kombu_message (queue_id, visible);

-- Data for which kombu_message has no columns. A row with an owner is a lease.
CREATE TABLE IF NOT EXISTS celeriac_message (
    id INTEGER PRIMARY KEY,
    queue_id INTEGER NOT NULL,
    priority INTEGER NOT NULL DEFAULT 0,
    expires_at INTEGER,
    deliveries INTEGER NOT NULL DEFAULT 0,
    owner INTEGER
);
CREATE INDEX IF NOT EXISTS celeriac_message_priority ON celeriac_message (queue_id, priority DESC, id)
    WHERE priority > 0 AND owner IS NULL;
CREATE INDEX IF NOT EXISTS celeriac_message_expiry ON celeriac_message (expires_at)
    WHERE expires_at IS NOT NULL AND owner IS NULL;

-- Durations and times are in milliseconds. Queues that kombu has created have no row here.
CREATE TABLE IF NOT EXISTS celeriac_queue (
    id INTEGER PRIMARY KEY,
    declared TEXT NOT NULL,
    auto_delete INTEGER NOT NULL,
    owner INTEGER,
    max_priority INTEGER,
    message_ttl INTEGER,
    expires INTEGER,
    used_at INTEGER NOT NULL,
    dead_letter_exchange TEXT,
    dead_letter_routing_key TEXT
);
CREATE TABLE IF NOT EXISTS celeriac_exchange (
    name TEXT PRIMARY KEY,
    kind TEXT NOT NULL,
    declared TEXT NOT NULL,
    auto_delete INTEGER NOT NULL
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS celeriac_binding (
    exchange TEXT NOT NULL,
    routing_key TEXT NOT NULL,
    queue_id INTEGER NOT NULL,
    PRIMARY KEY (exchange, routing_key, queue_id)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS celeriac_binding_queue ON celeriac_binding (queue_id);
CREATE TABLE IF NOT EXISTS celeriac_consumer (
    queue_id INTEGER NOT NULL,
    owner INTEGER NOT NULL,
    session INTEGER NOT NULL,
    exclusive INTEGER NOT NULL,
    PRIMARY KEY (queue_id, owner, session)
) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS celeriac_consumer_session ON celeriac_consumer (owner, session);
CREATE TABLE IF NOT EXISTS celeriac_owner (id INTEGER PRIMARY KEY);

CREATE TABLE IF NOT EXISTS celeriac_ledger (
    name TEXT PRIMARY KEY,
    expires INTEGER NOT NULL,
    holder TEXT NOT NULL,
    holder_until INTEGER NOT NULL,
    next TEXT NOT NULL,
    next_until INTEGER NOT NULL
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS celeriac_ledger_row (
    ledger TEXT NOT NULL,
    key TEXT NOT NULL,
    value TEXT NOT NULL,
    PRIMARY KEY (ledger, key)
) WITHOUT ROWID;
"#;

/// The tables that get the column `celeriac_due`, the *mark*: the ETA of a message, if that is distant
/// (`store/countdowns.rs`). Both need it for an index in [`MARKS`]. kombu and earlier releases name the columns that
/// they use, so an added one does not disturb them.
const MARKED_TABLES: [&str; 2] = ["kombu_message", "celeriac_message"];
const MARKS: &str = "
CREATE INDEX IF NOT EXISTS celeriac_by_due ON kombu_message (queue_id, celeriac_due) WHERE visible = 1;
CREATE INDEX IF NOT EXISTS celeriac_due_by_priority ON celeriac_message (queue_id, priority DESC, id)
    WHERE priority > 0 AND owner IS NULL AND celeriac_due IS NULL;
";

/// Opens the file, and creates missing tables.
pub(crate) fn open(path: &Path, synchronous: Synchronous) -> rusqlite::Result<Connection> {
    let deadline = Instant::now() + BUSY;
    loop {
        // SQLite does not call the busy handler in all cases here.
        match try_open(path, synchronous) {
            Err(error) if is_busy(&error) && Instant::now() < deadline => back_off(0),
            result => return result,
        };
    }
}

fn try_open(path: &Path, synchronous: Synchronous) -> rusqlite::Result<Connection> {
    celeriac_broker::private_file::create(path);
    let mut db = Connection::open(path)?;
    db.busy_handler(Some(back_off))?;
    db.set_prepared_statement_cache_capacity(64);
    db.pragma_update_and_check(None, "journal_mode", "wal", |_| Ok(()))?;
    db.execute_batch(synchronous.pragma(/* has_persistent_message */ false))?;
    db.pragma_update(None, "journal_size_limit", 64 << 20)?;
    // A negative size is in KiB. The pages of a large batch fit in, so each is written once.
    db.pragma_update(None, "cache_size", -8192)?;
    let transaction = db.transaction_with_behavior(rusqlite::TransactionBehavior::Immediate)?;
    transaction.execute_batch(TABLES)?;
    for table in MARKED_TABLES {
        let column = "SELECT 1 FROM pragma_table_info(?1) WHERE name = 'celeriac_due'";
        if !transaction.prepare(column)?.exists([table])? {
            transaction.execute_batch(&format!("ALTER TABLE {table} ADD COLUMN celeriac_due INTEGER"))?;
        }
    }
    transaction.execute_batch(MARKS)?;
    transaction.commit()?;
    Ok(db)
}

/// SQLite's busy handler: sleeps 0.1 to 2 ms, with a jitter from the clock, and returns whether to try again. 8,000
/// attempts take about as long as [`BUSY`]. SQLite's own pauses grow to a tenth of a second, but transactions here take
/// only about a millisecond.
fn back_off(attempt: i32) -> bool {
    let clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let step = u64::from(100 + clock.subsec_nanos() % 100);
    let pause = Duration::from_micros(step * u64::from(attempt.clamp(1, 10).unsigned_abs()));
    std::thread::sleep(pause);
    attempt < 8000
}
