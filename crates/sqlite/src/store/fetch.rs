use celeriac_broker::Prefetch;
use rusqlite::params;

use super::{Effect, Transaction};
use crate::lease::{FetchedMessage, Lease, Source};
use crate::session_state::Session;
use crate::transaction_error::TransactionError;

/// The largest numbers of messages and bytes that one transaction fetches from a queue.
const MAX_MESSAGES: usize = 256;
const MAX_BYTES: usize = 8 << 20;

const BY_PRIORITY: &str = "SELECT m.id, m.payload, c.deliveries FROM celeriac_message c CROSS JOIN kombu_message m \
     ON m.id = c.id WHERE c.queue_id = ?1 AND c.priority > 0 AND c.owner IS NULL AND m.visible = 1 \
     ORDER BY c.priority DESC, c.id LIMIT ?2";
const BY_AGE: &str = "SELECT m.id, m.payload, c.deliveries FROM kombu_message m LEFT JOIN celeriac_message c \
     ON c.id = m.id WHERE m.queue_id = ?1 AND m.visible = 1 ORDER BY m.id LIMIT ?2";

struct Row {
    id: i64,
    payload: Vec<u8>,
    deliveries: i64,
}

impl Transaction<'_> {
    /// Whether there is a message for a session with free slots, or a session whose queue was deleted.
    pub fn has_work(&self) -> Result<bool, TransactionError> {
        let sql = "SELECT EXISTS (SELECT 1 FROM kombu_message WHERE queue_id = ?1 AND visible = 1)";
        for (_, session) in self.sessions.iter() {
            for source in &session.sources {
                let ready =
                    || self.row(sql, [source.queue_id], |row| row.get(0)).map(Option::unwrap_or_default);
                if !self.exists(source.queue_id)? || (session.room(source) > 0 && ready()?) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    fn exists(&self, queue_id: i64) -> rusqlite::Result<bool> {
        Ok(self.row("SELECT 1 FROM kombu_queue WHERE id = ?1", [queue_id], |_| Ok(()))?.is_some())
    }

    /// Fetches for each session as many messages as it has free slots.
    pub fn fetch(&mut self) -> Result<(), TransactionError> {
        self.expire_messages()?;
        for (id, session) in self.sessions.iter() {
            if self.is_ending(*id) {
                self.effects.push(Effect::Ready);
            } else {
                self.fetch_for(*id, session)?;
            }
        }
        Ok(())
    }

    /// Whether this transaction ends the session or one of its subscriptions.
    fn is_ending(&self, id: u64) -> bool {
        self.effects.iter().any(|effect| {
            matches!(effect, Effect::Closed { session } | Effect::Unsubscribed { session, .. } if *session == id)
        })
    }

    fn fetch_for(&mut self, id: u64, session: &Session) -> Result<(), TransactionError> {
        let mut taken = 0;
        for source in session.sources_in_turn() {
            if !self.exists(source.queue_id)? {
                self.effects.push(Effect::Cancelled { session: id, queue_id: source.queue_id });
                continue;
            }
            let room = match session.prefetch {
                Prefetch::Session(_) if !source.no_ack => session.room(source).saturating_sub(taken),
                _ => session.room(source),
            };
            let messages = self.take(source, room.min(MAX_MESSAGES))?;
            if messages.is_empty() {
                continue;
            }
            taken += messages.iter().filter(|message| message.lease.is_some()).count();
            if messages.len() < room {
                // The limits of a transaction may have left messages behind.
                self.effects.push(Effect::Ready);
            }
            self.effects.push(Effect::Fetched { session: id, queue: source.queue.clone(), messages });
        }
        Ok(())
    }

    fn take(&mut self, source: &Source, limit: usize) -> Result<Vec<FetchedMessage>, TransactionError> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        if source.priorities {
            self.select(BY_PRIORITY, source.queue_id, limit, &mut bytes, &mut rows)?;
            self.lease(source, &rows)?;
        }
        // All messages with a priority are taken by now, or there are no free slots.
        let urgent = rows.len();
        if bytes < MAX_BYTES {
            self.select(BY_AGE, source.queue_id, limit - urgent, &mut bytes, &mut rows)?;
            self.lease(source, rows.get(urgent..).unwrap_or_default())?;
        }
        let message = |row: Row| FetchedMessage {
            lease: (!source.no_ack).then_some(Lease { message: row.id, queue_id: source.queue_id }),
            payload: row.payload,
            redelivered: row.deliveries > 0,
        };
        Ok(rows.into_iter().map(message).collect())
    }

    /// The payloads of the messages that [`take`](Self::take) would take.
    pub fn browse(&mut self, queue: &str, limit: usize) -> Result<Vec<Vec<u8>>, TransactionError> {
        self.expire_messages()?;
        let (id, mut rows) = (self.queue_id(queue)?, Vec::new());
        for sql in [BY_PRIORITY, BY_AGE] {
            self.select(sql, id, limit, &mut 0, &mut rows)?;
        }
        let mut seen = std::collections::HashSet::new();
        Ok(rows.into_iter().filter(|row| seen.insert(row.id)).take(limit).map(|row| row.payload).collect())
    }

    fn select(
        &self,
        sql: &str,
        queue_id: i64,
        limit: usize,
        bytes: &mut usize,
        rows: &mut Vec<Row>,
    ) -> Result<(), TransactionError> {
        if limit == 0 {
            return Ok(());
        }
        let mut statement = self.db.prepare_cached(sql)?;
        let mut found = statement.query(params![queue_id, limit as i64])?;
        while let Some(row) = found.next()? {
            let payload = row.get_ref(1)?.as_bytes_or_null().ok().flatten().unwrap_or_default().to_vec();
            *bytes += payload.len();
            let deliveries = row.get::<_, Option<i64>>(2)?.unwrap_or(0);
            rows.push(Row { id: row.get(0)?, payload, deliveries });
            if *bytes >= MAX_BYTES {
                break;
            }
        }
        Ok(())
    }

    /// Leases messages to this connection. For a subscription without acknowledgements, it deletes them
    /// instead.
    fn lease(&self, source: &Source, rows: &[Row]) -> Result<(), TransactionError> {
        for row in rows {
            if source.no_ack {
                self.delete_message(row.id)?;
                continue;
            }
            self.execute(
                "UPDATE kombu_message SET visible = 0, version = version + 1 WHERE id = ?1",
                [row.id],
            )?;
            self.execute(
                "INSERT INTO celeriac_message (id, queue_id, owner, deliveries) VALUES (?1, ?2, ?3, 1) \
                 ON CONFLICT (id) DO UPDATE SET owner = excluded.owner, deliveries = deliveries + 1",
                params![row.id, source.queue_id, self.owner],
            )?;
        }
        Ok(())
    }

    /// Deletes a message.
    pub fn delete_message(&self, message: i64) -> Result<(), TransactionError> {
        self.execute("DELETE FROM celeriac_message WHERE id = ?1", [message])?;
        self.execute("DELETE FROM kombu_message WHERE id = ?1", [message])?;
        Ok(())
    }
}
