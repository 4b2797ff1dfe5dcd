//! Registers this connection as an [owner](crate::owner) of leases on messages, and takes back what dead owners held.
//! An owner is dead when nobody locks its lock file. `celeriac_message` has the extra columns of `kombu_message`.

use celeriac_broker::Error;

use super::{Effect, Transaction};
use crate::owner;
use crate::transaction_error::TransactionError;

impl Transaction<'_> {
    pub(crate) fn register(&self) -> Result<(), TransactionError> {
        self.execute("INSERT INTO celeriac_owner (id) VALUES (?1)", [self.owner])?;
        // Deletes the extra rows of messages that kombu has taken or deleted. Those with a future ETA (`celeriac_due`)
        // are skipped, since they may be too many to look up.
        self.execute(
            "DELETE FROM celeriac_message WHERE owner IS NULL AND ifnull(celeriac_due, 0) <= ?1 AND NOT EXISTS \
             (SELECT 1 FROM kombu_message m WHERE m.id = celeriac_message.id AND m.visible = 1)",
            [self.now],
        )?;
        Ok(())
    }

    /// The owners whose process has ended.
    pub(crate) fn dead_owners(&self) -> Result<Vec<i64>, TransactionError> {
        let mut owners: Vec<i64> =
            self.column("SELECT id FROM celeriac_owner WHERE id <> ?1", [self.owner])?;
        owners.retain(|id| !owner::is_alive(self.path, *id));
        Ok(owners)
    }

    /// Removes dead owners, and requeues what they held.
    pub(crate) fn reap(&mut self) -> Result<(), TransactionError> {
        for owner in self.dead_owners()? {
            let count = self.remove_owner(owner)?;
            owner::remove_lock_file(self.path, owner);
            tracing::warn!(
                messages = count,
                "a process ended without closing its connection; requeueing its messages"
            );
        }
        Ok(())
    }

    /// Removes an owner. Requeues all that it holds, and returns the number of messages.
    pub(crate) fn remove_owner(&mut self, owner: i64) -> Result<usize, TransactionError> {
        let count = self.execute(
            "UPDATE kombu_message SET visible = 1, version = version + 1 WHERE id IN \
             (SELECT id FROM celeriac_message WHERE owner = ?1)",
            [owner],
        )?;
        self.execute("UPDATE celeriac_message SET owner = NULL WHERE owner = ?1", [owner])?;
        let queues: Vec<i64> =
            self.column("SELECT DISTINCT queue_id FROM celeriac_consumer WHERE owner = ?1", [owner])?;
        self.execute("DELETE FROM celeriac_consumer WHERE owner = ?1", [owner])?;
        for queue in queues {
            self.consumer_removed(queue)?;
        }
        for queue in self.column("SELECT id FROM celeriac_queue WHERE owner = ?1", [owner])? {
            self.delete_queue(queue)?;
        }
        self.execute("DELETE FROM celeriac_owner WHERE id = ?1", [owner])?;
        self.effects.push(Effect::Ready);
        Ok(count)
    }

    /// Removes dead owners if this queue is auto-delete or exclusive to another connection, so that it may end with one
    /// of them. Otherwise a restarted worker would inherit the control commands for its predecessor.
    pub(crate) fn reap_for_temporary_queue(&mut self, queue: &str) -> Result<(), TransactionError> {
        let sql = "SELECT 1 FROM celeriac_queue q JOIN kombu_queue k ON k.id = q.id \
                   WHERE k.name = ?1 AND (q.auto_delete OR q.owner <> ?2)";
        if self.exists(sql, rusqlite::params![queue, self.owner])? {
            self.reap()?;
        }
        Ok(())
    }

    /// Fails if this connection is no longer registered. Others have then taken it for dead, and its leases are theirs.
    pub(crate) fn check_registered(&self) -> Result<(), TransactionError> {
        match self.row("SELECT 1 FROM celeriac_owner WHERE id = ?1", [self.owner], |_| Ok(()))? {
            Some(()) => Ok(()),
            None => Err(Error::Lost("its lock file was removed".to_owned()).into()),
        }
    }
}
