//! Messages and queues that expire. A message with an `owner` is held by a connection, and does not expire.
//! `Effect::Due` has the database thread call these functions again by that time.

use celeriac_broker::DeathReason;

use super::{Effect, Transaction};
use crate::lease::Lease;
use crate::transaction_error::TransactionError;

/// The largest number of messages that expire in one transaction.
const MAX_MESSAGES: i64 = 256;

impl Transaction<'_> {
    /// Dead-letters expired messages, as many as one transaction may.
    pub(crate) fn expire_messages(&mut self) -> Result<(), TransactionError> {
        let sql =
            "SELECT id, queue_id FROM celeriac_message WHERE expires_at <= ?1 AND owner IS NULL LIMIT ?2";
        let read = |row: &rusqlite::Row<'_>| Ok(Lease { message: row.get(0)?, queue_id: row.get(1)? });
        let due: Vec<Lease> = self
            .db
            .prepare_cached(sql)?
            .query_map([self.now, MAX_MESSAGES], read)?
            .collect::<Result<_, _>>()?;
        for lease in &due {
            // If a Python consumer has taken the message (`visible = 0`), only celeriac's extra row is deleted.
            let sql = "SELECT 1 FROM kombu_message WHERE id = ?1 AND visible = 1";
            if self.exists(sql, [lease.message])? {
                self.dead_letter(lease, DeathReason::Expired)?;
            } else {
                self.execute("DELETE FROM celeriac_message WHERE id = ?1", [lease.message])?;
            }
        }
        Ok(())
    }

    /// Deletes expired queues, and records when something expires next.
    pub(crate) fn expire_queues(&mut self) -> Result<(), TransactionError> {
        let unused: Vec<i64> = self.column(
            "SELECT id FROM celeriac_queue q WHERE used_at + expires <= ?1 AND NOT EXISTS \
             (SELECT 1 FROM celeriac_consumer c WHERE c.queue_id = q.id)",
            [self.now],
        )?;
        for queue in unused {
            self.delete_queue(queue)?;
        }
        self.effects.extend(self.next_expiry()?.map(Effect::Due));
        Ok(())
    }

    /// When the next message or queue expires.
    pub(crate) fn next_expiry(&self) -> Result<Option<i64>, TransactionError> {
        let sql = "SELECT min(at) FROM (\
                   SELECT min(expires_at) AS at FROM celeriac_message WHERE expires_at IS NOT NULL AND owner IS NULL \
                   UNION ALL SELECT min(used_at + expires) FROM celeriac_queue q WHERE NOT EXISTS \
                   (SELECT 1 FROM celeriac_consumer c WHERE c.queue_id = q.id))";
        Ok(self.row(sql, [], |row| row.get(0))?.flatten())
    }

    /// Schedules a check for the time at which a queue expires unless it is used.
    pub(crate) fn note_expiry(&mut self, queue: i64) -> Result<(), TransactionError> {
        let sql = "SELECT used_at + expires FROM celeriac_queue WHERE id = ?1";
        let at = self.row(sql, [queue], |row| row.get::<_, Option<i64>>(0))?.flatten();
        self.effects.extend(at.map(Effect::Due));
        Ok(())
    }
}
