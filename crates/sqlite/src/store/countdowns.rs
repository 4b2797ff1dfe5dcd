//! Lets tasks overtake a *backlog* of countdowns: more than [`BACKLOG`] messages with a distant ETA in a queue.
//!
//! A message with a distant ETA is *marked*: `celeriac_due` has that time. It stays an ordinary row, which kombu and
//! earlier releases take in its turn. Those publishers write no marks, so a consumer marks their countdowns when it
//! comes upon them.
//!
//! Marks matter only in a backlog, and to a consumer that has asked for this. It alternates between the unmarked
//! messages and the earliest countdowns (`fetch.rs`). Once it holds enough countdowns, it takes only those before its
//! *horizon*, the latest ETA among them (`session_state.rs`).

use bytes::Bytes;
use celeriac_broker::Envelope;
use celeriac_protocol::{Message, time};
use rusqlite::params;

use super::Transaction;
use crate::transaction_error::TransactionError;

/// A countdown counts as due so many milliseconds early. Consumers check each second, so a worker has it in time.
const LEAD: i64 = 2_000;
/// More countdowns in a queue are a backlog.
const BACKLOG: i64 = 256;
/// The largest numbers of messages and bytes that one transaction examines or unmarks.
const MAX_MESSAGES: i64 = 1_024;
const MAX_BYTES: usize = 8 << 20;

/// The ETA of a message, in milliseconds since the epoch.
pub(super) fn eta(message: &Message) -> Option<i64> {
    Some(time::parse(message.headers.get("eta")?.as_str()?)?.timestamp_millis())
}

impl Transaction<'_> {
    /// The mark of a message. One that would expire in the queue before its ETA gets none, so that it is fetched in
    /// time.
    pub(super) fn mark_for(&self, eta: Option<i64>, expires_at: Option<i64>) -> Option<i64> {
        eta.filter(|eta| *eta > self.now + LEAD && expires_at.is_none_or(|at| at > *eta))
    }

    /// The mark that a stored message should have.
    pub(super) fn mark_for_payload(&self, payload: &[u8], expires_at: Option<i64>) -> Option<i64> {
        // Most messages have no ETA, and are not worth decoding twice.
        let text = str::from_utf8(payload).ok()?;
        if !text.contains(r#""eta": ""#) && !text.contains(r#""eta":""#) {
            return None;
        }
        self.mark_for(eta(&Envelope::decode(Bytes::copy_from_slice(payload)).ok()?.message), expires_at)
    }

    pub(super) fn has_backlog(&self, queue_id: i64) -> rusqlite::Result<bool> {
        let sql = "SELECT 1 FROM kombu_message INDEXED BY celeriac_by_due \
                   WHERE queue_id = ?1 AND visible = 1 AND celeriac_due > ?2 LIMIT 1 OFFSET ?3";
        self.exists(sql, [queue_id, self.now + LEAD, BACKLOG])
    }

    /// Whether a message is due, or has an ETA before `horizon`.
    pub(super) fn has_any_before(&self, queue_id: i64, horizon: i64) -> rusqlite::Result<bool> {
        // The unmarked ones sort first.
        let sql = "SELECT celeriac_due FROM kombu_message INDEXED BY celeriac_by_due \
                   WHERE queue_id = ?1 AND visible = 1 ORDER BY celeriac_due LIMIT 1";
        let first = self.row(sql, [queue_id], |row| row.get::<_, Option<i64>>(0))?;
        Ok(first.is_some_and(|due| due.is_none_or(|due| due < horizon || due <= self.now + LEAD)))
    }

    /// Marks the countdowns among the next messages of a queue, beginning with `first`.
    pub(super) fn mark_from(&self, queue_id: i64, first: i64) -> Result<(), TransactionError> {
        let sql = "SELECT m.id, m.payload, c.expires_at FROM kombu_message m INDEXED BY celeriac_by_due \
                   LEFT JOIN celeriac_message c ON c.id = m.id WHERE m.queue_id = ?1 AND m.visible = 1 \
                   AND m.celeriac_due IS NULL AND m.id >= ?2 ORDER BY m.id LIMIT ?3";
        let mut statement = self.db.prepare_cached(sql)?;
        let mut rows = statement.query([queue_id, first, MAX_MESSAGES])?;
        let (mut marks, mut bytes) = (Vec::new(), 0);
        while bytes < MAX_BYTES
            && let Some(row) = rows.next()?
        {
            let payload = row.get_ref(1)?.as_bytes_or_null().ok().flatten().unwrap_or_default();
            bytes += payload.len();
            if let Some(due) = self.mark_for_payload(payload, row.get(2)?) {
                marks.push((row.get(0)?, due));
            }
        }
        drop(rows);
        marks.into_iter().try_for_each(|(id, due)| self.set_mark(id, Some(due)))
    }

    /// Gives countdowns that are due their old place among the other messages.
    pub(super) fn unmark_due(&self, queue_id: i64) -> Result<(), TransactionError> {
        let sql = "SELECT id FROM kombu_message INDEXED BY celeriac_by_due \
                   WHERE queue_id = ?1 AND visible = 1 AND celeriac_due <= ?2 ORDER BY celeriac_due LIMIT ?3";
        let due = self.column(sql, [queue_id, self.now + LEAD, MAX_MESSAGES])?;
        due.into_iter().try_for_each(|id| self.set_mark(id, None))
    }

    /// kombu's table has each message. `celeriac_message` adds data such as a priority, and repeats the mark.
    fn set_mark(&self, id: i64, due: Option<i64>) -> Result<(), TransactionError> {
        self.execute("UPDATE kombu_message SET celeriac_due = ?2 WHERE id = ?1", params![id, due])?;
        self.execute("UPDATE celeriac_message SET celeriac_due = ?2 WHERE id = ?1", params![id, due])?;
        Ok(())
    }
}
