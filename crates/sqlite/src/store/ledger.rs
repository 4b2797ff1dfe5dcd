//! The leases, rows and notes of [ledgers](celeriac_broker::ledger). *Rows* are a ledger's keys and values. A lease has
//! the token and the deadline of its `holder`, and of the process that is `next`. The table `celeriac_ledger_row` has
//! the columns (ledger, key, value), and `celeriac_ledger` has (name, expires, holder, holder_until, next, next_until).

use celeriac_broker::ledger::polled::Lease;
use celeriac_broker::ledger::{Leave, MAX_NOTES, Note, Rows, UNUSED};
use rusqlite::params;

use super::Transaction;

/// The name under which the notes of a ledger are stored as rows, with the text as the key and the time as the value.
fn notes_of(ledger: &str) -> String {
    format!("{ledger}.notes")
}

impl Transaction<'_> {
    /// Stores a note, and drops the oldest beyond [`MAX_NOTES`]. A repeated text keeps the later time. `Leave::IfRead`
    /// stores the note only if a process has read or left notes of this ledger before.
    pub(crate) fn leave_note(&self, ledger: &str, note: &Note, when: Leave) -> rusqlite::Result<()> {
        let notes = notes_of(ledger);
        let count = "SELECT count(*) FROM celeriac_ledger_row WHERE ledger = ?1";
        let count: i64 = self.row(count, [&notes], |row| row.get(0))?.unwrap_or(0);
        if count == 0 && when == Leave::IfRead {
            return Ok(());
        }
        let add = "INSERT INTO celeriac_ledger_row VALUES (?1, ?2, ?3) \
                   ON CONFLICT DO UPDATE SET value = ?3 WHERE CAST(value AS INTEGER) < ?3";
        self.execute(add, params![notes, note.text, note.time])?;
        let most = MAX_NOTES as i64;
        if count >= most {
            let trim = "DELETE FROM celeriac_ledger_row WHERE ledger = ?1 AND key IN (SELECT key FROM \
                        celeriac_ledger_row WHERE ledger = ?1 ORDER BY CAST(value AS INTEGER) DESC LIMIT -1 OFFSET ?2)";
            self.execute(trim, params![notes, most])?;
        }
        Ok(())
    }

    pub(crate) fn notes(&self, ledger: &str) -> rusqlite::Result<Vec<Note>> {
        let name = notes_of(ledger);
        // A row with an empty key records that these notes have a reader. Its time keeps it from being dropped.
        self.execute(
            "INSERT OR IGNORE INTO celeriac_ledger_row VALUES (?1, '', ?2)",
            params![name, i64::MAX],
        )?;
        let sql = "SELECT CAST(value AS INTEGER), key FROM celeriac_ledger_row WHERE ledger = ?1 AND key <> '' \
                   ORDER BY 1, 2";
        let mut notes = self.db.prepare_cached(sql)?;
        notes.query_map([name], |row| Ok(Note { time: row.get(0)?, text: row.get(1)? }))?.collect()
    }

    pub(crate) fn remove_notes(&self, ledger: &str, notes: &[Note]) -> rusqlite::Result<()> {
        let sql =
            "DELETE FROM celeriac_ledger_row WHERE ledger = ?1 AND key = ?2 AND CAST(value AS INTEGER) = ?3";
        let name = notes_of(ledger);
        notes.iter().try_for_each(|note| self.execute(sql, params![name, note.text, note.time]).map(drop))
    }

    pub(crate) fn ledger_lease(&self, ledger: &str) -> rusqlite::Result<Lease> {
        let sql = "SELECT holder, holder_until, next, next_until FROM celeriac_ledger WHERE name = ?1";
        let lease = self.row(sql, [ledger], |row| {
            Ok(Lease { holder: (row.get(0)?, row.get(1)?), next: (row.get(2)?, row.get(3)?) })
        });
        Ok(lease?.unwrap_or_default())
    }

    pub(crate) fn set_ledger_lease(
        &self,
        ledger: &str,
        expires: bool,
        lease: &Lease,
    ) -> rusqlite::Result<()> {
        let sql = "INSERT OR REPLACE INTO celeriac_ledger VALUES (?1, ?2, ?3, ?4, ?5, ?6)";
        let Lease { holder, next } = lease;
        self.execute(sql, params![ledger, expires, holder.0, holder.1, next.0, next.1]).map(drop)
    }

    pub(crate) fn ledger_rows(&self, ledger: &str) -> rusqlite::Result<Rows> {
        let mut rows =
            self.db.prepare_cached("SELECT key, value FROM celeriac_ledger_row WHERE ledger = ?1")?;
        rows.query_map([ledger], |row| Ok((row.get(0)?, row.get(1)?)))?.collect()
    }

    pub(crate) fn set_ledger_row(
        &self,
        ledger: &str,
        key: &str,
        value: Option<&str>,
    ) -> rusqlite::Result<()> {
        let set = "INSERT OR REPLACE INTO celeriac_ledger_row VALUES (?1, ?2, ?3)";
        let delete = "DELETE FROM celeriac_ledger_row WHERE ledger = ?1 AND key = ?2";
        match value {
            Some(value) => self.execute(set, [ledger, key, value]).map(drop),
            None => self.execute(delete, [ledger, key]).map(drop),
        }
    }

    /// Deletes the ledgers of elections (`expires`) that have had no holder for [`UNUSED`].
    pub(crate) fn delete_unused_ledgers(&self) -> rusqlite::Result<()> {
        let before = self.now.saturating_sub_unsigned(UNUSED.as_secs() * 1000);
        let unused = "FROM celeriac_ledger WHERE expires AND holder_until < ?1";
        self.execute(
            &format!("DELETE FROM celeriac_ledger_row WHERE ledger IN (SELECT name {unused})"),
            [before],
        )?;
        self.execute(&format!("DELETE {unused}"), [before]).map(drop)
    }
}
