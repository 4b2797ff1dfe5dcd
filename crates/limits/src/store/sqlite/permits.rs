//! Grants and ends the permits of an exchange. `exchange.rs` defines the terms.

use rusqlite::{Connection, Result, params};

use super::lanes::Lanes;
use super::schema::Statements;
use super::unique::Locks;
use crate::exchange::{Hold, HoldState, Reply};
use crate::store::backend::Sender;

/// One exchange, within its transaction.
pub(super) struct Step<'a> {
    pub db: &'a Connection,
    pub lanes: Lanes<'a>,
    pub locks: Locks<'a>,
    pub now: f64,
    pub sender: &'a Sender,
    pub reply: Reply,
}

pub(super) struct Entry {
    pub id: String,
    pub task_id: String,
    pub source: String,
    pub lane: String,
    pub rate: String,
    pub unique: Option<String>,
    /// When it was stored.
    pub since: f64,
    /// For how long a worker had it before that.
    pub age: f64,
    pub permit: Option<String>,
    pub is_redelivered: bool,
    /// Whether it gives up its unique key when it is taken: it is unique until started, or has expired.
    pub unlocks: bool,
    /// False once it is acknowledged, after which it cannot return to its lane.
    pub has_message: bool,
}

impl Step<'_> {
    pub(super) fn entry(&self, id: &str) -> Result<Option<Entry>> {
        let sql = "SELECT task_id, source, lane, rate, unique_key, since, age, permit, redelivered,
                          until_started OR coalesce(expires <= ?2, 0), typeof(message) = 'blob'
                   FROM celeriac_limit_entry WHERE id = ?1";
        self.db.one(sql, params![id, self.now], |row| {
            Ok(Entry {
                id: id.to_owned(),
                task_id: row.get(0)?,
                source: row.get(1)?,
                lane: row.get(2)?,
                rate: row.get(3)?,
                unique: row.get(4)?,
                since: row.get(5)?,
                age: row.get(6)?,
                permit: row.get(7)?,
                is_redelivered: row.get(8)?,
                unlocks: row.get(9)?,
                has_message: row.get(10)?,
            })
        })
    }

    /// A client's permits, each in the state that applies if the client is gone.
    pub(super) fn holds(&self, client: &str) -> Result<Vec<Hold>> {
        self.db.all("SELECT id, entry, lane FROM celeriac_limit_permit WHERE client = ?1", [client], |row| {
            Ok(Hold {
                permit: row.get(0)?,
                entry: row.get(1)?,
                lane: row.get(2)?,
                state: HoldState::Requeued,
            })
        })
    }

    /// Gives the sender a permit, and with it the entry if that waits.
    pub(super) fn grant(&self, hold: &Hold, entry: Option<&Entry>) -> Result<()> {
        let sql = "INSERT OR IGNORE INTO celeriac_limit_permit VALUES (?1, ?2, ?3, ?4)";
        self.db.change(sql, [&hold.permit, &self.sender.id, &hold.entry, &hold.lane])?;
        if let Some(entry) = entry.filter(|entry| entry.permit.is_none()) {
            if entry.lane != hold.lane {
                self.lanes.shift(&entry.id, &entry.source, &entry.lane, &hold.lane)?;
            }
            let sql = "UPDATE celeriac_limit_entry SET permit = ?2, worker = ?3, started = ?4,
                       unique_key = coalesce(unique_key, (SELECT key FROM celeriac_limit_lock WHERE entry = ?1)) WHERE id = ?1";
            self.db.change(sql, params![entry.id, hold.permit, self.sender.hostname, self.now])?;
            self.lanes.count(&entry.source, &hold.lane, /* waiting */ -1, /* running */ 1)?;
            if entry.unlocks {
                self.locks.unlock(&entry.id)?;
            }
        }
        self.lanes.place(&hold.lane, false)
    }

    /// Records the id of a message or a delivery, so that a repeated offer is recognized.
    pub(super) fn remember(&self, id: &str) -> Result<()> {
        let sql = "INSERT OR REPLACE INTO celeriac_limit_stored (id, at) VALUES (?1, ?2)";
        self.db.change(sql, params![id, self.now]).map(drop)
    }

    /// Deletes an entry that has ended. Its id is remembered, unless it is `Removed` so that it can be stored anew.
    fn finish(&self, entry: &Entry, state: HoldState) -> Result<()> {
        self.locks.end(&entry.id, &entry.task_id, state)?;
        self.db.change("DELETE FROM celeriac_limit_entry WHERE id = ?1", [&entry.id])?;
        self.lanes.count(&entry.source, &entry.lane, /* waiting */ 0, /* running */ -1)?;
        if state == HoldState::Removed {
            self.db.change("DELETE FROM celeriac_limit_stored WHERE id = ?1", [&entry.id])?;
        } else {
            self.remember(&entry.id)?;
        }
        Ok(())
    }

    /// Ends a permit. Its entry returns to its lane or is deleted, as [`HoldState`] describes for each state.
    pub(super) fn release(&self, hold: &Hold) -> Result<()> {
        use HoldState::{HandedOver, Requeued, Returned, Skipped};
        self.db.change("DELETE FROM celeriac_limit_permit WHERE id = ?1", [&hold.permit])?;
        if let Some(entry) =
            self.entry(&hold.entry)?.filter(|entry| entry.permit.as_ref() == Some(&hold.permit))
        {
            if matches!(hold.state, Skipped | Returned | HandedOver) {
                self.lanes.refund(&entry.id)?;
            }
            if matches!(hold.state, Returned | Requeued | HandedOver) && entry.has_message {
                let sql = "UPDATE celeriac_limit_entry SET permit = NULL, worker = NULL, started = NULL, charged = NULL,
                           redelivered = redelivered OR ?2 WHERE id = ?1";
                self.db.change(sql, params![entry.id, hold.state != Returned])?;
                if hold.state == HandedOver {
                    self.db.change(
                        "UPDATE celeriac_limit_entry SET expires = NULL WHERE id = ?1",
                        [&entry.id],
                    )?;
                    self.db.change(
                        "UPDATE celeriac_limit_lock SET expires = NULL WHERE entry = ?1",
                        [&entry.id],
                    )?;
                }
                self.lanes.count(&entry.source, &entry.lane, /* waiting */ 1, /* running */ -1)?;
            } else {
                self.finish(&entry, hold.state)?;
            }
            entry.unique.iter().try_for_each(|unique| self.lanes.place(unique, true))?;
        }
        self.lanes.place(&hold.lane, true)
    }

    /// Removes a client, and requeues its entries.
    pub(super) fn dismiss(&self, client: &str) -> Result<()> {
        self.holds(client)?.iter().try_for_each(|hold| self.release(hold))?;
        self.db.change("DELETE FROM celeriac_limit_client WHERE id = ?1", [client]).map(drop)
    }

    /// Applies the state that the sender reports for a permit. One that the store lacks is restored first.
    pub(super) fn report(&mut self, hold: &Hold) -> Result<()> {
        let entry = self.entry(&hold.entry)?;
        let has_permit =
            self.db.exists("SELECT 1 FROM celeriac_limit_permit WHERE id = ?1", [&hold.permit])?;
        if !has_permit || entry.as_ref().is_some_and(|entry| entry.permit.is_none()) {
            self.grant(hold, entry.as_ref())?;
        }
        if hold.state.is_final() {
            return self.release(hold);
        }
        match entry {
            Some(Entry { permit: Some(permit), .. }) if permit != hold.permit => {
                self.reply.lost.push(hold.permit.clone())
            }
            Some(Entry { has_message: true, .. }) if hold.state == HoldState::Acknowledged => {
                self.db
                    .change("UPDATE celeriac_limit_entry SET message = NULL WHERE id = ?1", [&hold.entry])?;
            }
            _ => {}
        }
        Ok(())
    }
}
