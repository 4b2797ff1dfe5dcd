//! Leases messages to *sessions*, the consumers of a connection, as far as their prefetch limits allow. A *source* is a
//! subscribed queue. `Effect::Ready` asks for another fetch after the commit.
//!
//! A fetch runs several queries until the places are full: usually by priority and then by age. A *countdown* is a
//! message with a distant ETA, which is its *mark* in `celeriac_due` (`countdowns.rs`). In a *backlog* of hundreds,
//! countdowns have a query of their own, so that other messages overtake them. A session that holds enough of them has
//! a *horizon*, and takes only those that are due before it.

use rusqlite::params_from_iter;

use super::{Effect, Transaction};
use crate::lease::{FetchedMessage, Lease, Source};
use crate::session_state::Session;
use crate::transaction_error::TransactionError;

/// The largest numbers of messages and bytes that one transaction fetches from a queue.
const MAX_MESSAGES: usize = 1024;
const MAX_BYTES: usize = 8 << 20;

/// A query for the messages of the queue `?1`, of which it returns up to `?2`.
macro_rules! query {
    ($rest:literal) => {
        concat!(
            "SELECT m.id, m.payload, c.deliveries, m.celeriac_due, c.expires_at FROM ",
            $rest,
            " LIMIT ?2"
        )
    };
}

const BY_PRIORITY: &str = query!(
    "celeriac_message c CROSS JOIN kombu_message m ON m.id = c.id \
     WHERE c.queue_id = ?1 AND c.priority > 0 AND c.owner IS NULL AND m.visible = 1 ORDER BY c.priority DESC, c.id"
);
const BY_AGE: &str = query!(
    "kombu_message m LEFT JOIN celeriac_message c ON c.id = m.id \
     WHERE m.queue_id = ?1 AND m.visible = 1 ORDER BY m.id"
);
/// The same two without countdowns, and the countdowns before the time `?3`.
const DUE_BY_PRIORITY: &str = query!(
    "celeriac_message c INDEXED BY celeriac_due_by_priority CROSS JOIN kombu_message m ON m.id = c.id \
     WHERE c.queue_id = ?1 AND c.priority > 0 AND c.owner IS NULL AND c.celeriac_due IS NULL AND m.visible = 1 \
     ORDER BY c.priority DESC, c.id"
);
const DUE_BY_AGE: &str = query!(
    "kombu_message m INDEXED BY celeriac_by_due LEFT JOIN celeriac_message c ON c.id = m.id \
     WHERE m.queue_id = ?1 AND m.visible = 1 AND m.celeriac_due IS NULL ORDER BY m.id"
);
const COUNTDOWNS: &str = query!(
    "kombu_message m INDEXED BY celeriac_by_due LEFT JOIN celeriac_message c ON c.id = m.id \
     WHERE m.queue_id = ?1 AND m.visible = 1 AND m.celeriac_due < ?3 ORDER BY m.celeriac_due, m.id"
);

struct Row {
    id: i64,
    payload: Vec<u8>,
    deliveries: i64,
    due: Option<i64>,
    expires_at: Option<i64>,
}

impl Transaction<'_> {
    /// Whether there is a message for a session with free places, or a session whose queue was deleted.
    pub(crate) fn has_work(&self) -> Result<bool, TransactionError> {
        for (id, session) in self.sessions {
            if !self.deleted_sources(*id, session)?.is_empty() {
                return Ok(true);
            }
            let mut first = 0;
            while let Some(source) = self.next_ready(session, first, |source| session.room(source, 0) > 0)? {
                if session
                    .horizon()
                    .map_or(Ok(true), |horizon| self.has_any_before(source.queue_id, horizon))?
                {
                    return Ok(true);
                }
                first = source.queue_id + 1;
            }
        }
        Ok(false)
    }

    /// Fetches for each session as many messages as it has free places.
    pub(crate) fn fetch(&mut self) -> Result<(), TransactionError> {
        self.expire_messages()?;
        for (id, session) in self.sessions {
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
        for queue_id in self.deleted_sources(id, session)? {
            self.effects.push(Effect::Cancelled { session: id, queue_id });
        }
        let mut taken = 0;
        for (mut first, end) in [(session.turn, i64::MAX), (0, session.turn)] {
            while let Some(source) =
                self.next_ready(session, first, |source| session.room(source, taken) > 0)?
                && source.queue_id < end
            {
                first = source.queue_id + 1;
                let room = session.room(source, taken);
                let messages = self.take(session, source, room.min(MAX_MESSAGES))?;
                if messages.is_empty() {
                    continue;
                }
                taken += messages.iter().filter(|message| message.lease.is_some()).count();
                if messages.len() < room {
                    // The limits of a transaction may have left messages behind.
                    self.effects.push(Effect::Ready);
                }
                self.effects.push(Effect::Fetched { session: id, source: source.clone(), messages });
            }
        }
        Ok(())
    }

    /// The queries that serve a source now, in their order. Only with `passes_countdowns` may messages overtake others.
    fn queries(
        &self,
        session: &Session,
        source: &Source,
    ) -> Result<&'static [&'static str], TransactionError> {
        if !session.passes_countdowns || session.horizon().is_none() && !self.has_backlog(source.queue_id)? {
            return Ok(if source.priorities { &[BY_PRIORITY, BY_AGE] } else { &[BY_AGE] });
        }
        self.unmark_due(source.queue_id)?; // countdowns that are due become ordinary messages
        // Countdowns and other messages go first in turns. A worker must hold a countdown to act on its revoke.
        Ok(match source.is_countdowns_turn.replace(!source.is_countdowns_turn.get()) {
            true => &[COUNTDOWNS, DUE_BY_PRIORITY, DUE_BY_AGE],
            false => &[DUE_BY_PRIORITY, DUE_BY_AGE, COUNTDOWNS],
        })
    }

    /// Leases up to `limit` messages of a queue. It stops at a countdown that lacks its mark, and marks it.
    fn take(
        &mut self,
        session: &Session,
        source: &Source,
        limit: usize,
    ) -> Result<Vec<FetchedMessage>, TransactionError> {
        let (mut rows, mut bytes, horizon) = (Vec::new(), 0, session.horizon());
        for sql in self.queries(session, source)? {
            let mut found = self.select(sql, source.queue_id, limit - rows.len(), horizon, &mut bytes)?;
            let unmarked = if session.passes_countdowns { self.cut_at_unmarked(&mut found) } else { None };
            self.lease(source, &found)?;
            rows.append(&mut found);
            if let Some(id) = unmarked {
                // The next fetch goes on from here, and knows whether this is a backlog.
                self.mark_from(source.queue_id, id)?;
                source.is_countdowns_turn.set(false);
                self.effects.push(Effect::Ready);
                break;
            }
        }
        let message = |row: Row| FetchedMessage {
            lease: (!source.no_ack).then_some(Lease { message: row.id, queue_id: source.queue_id }),
            payload: row.payload,
            redelivered: row.deliveries > 0,
            due: row.due,
        };
        Ok(rows.into_iter().map(message).collect())
    }

    /// Keeps only the rows before the first countdown that lacks its mark, and returns the id of that.
    fn cut_at_unmarked(&self, rows: &mut Vec<Row>) -> Option<i64> {
        let lacks_mark =
            |row: &Row| row.due.is_none() && self.mark_for_payload(&row.payload, row.expires_at).is_some();
        let place = rows.iter().position(lacks_mark)?;
        rows.drain(place..).next().map(|row| row.id)
    }

    /// The payloads of the first messages of a queue.
    pub(crate) fn browse(&mut self, queue: &str, limit: usize) -> Result<Vec<Vec<u8>>, TransactionError> {
        self.expire_messages()?;
        let (id, mut rows) = (self.queue_id(queue)?, Vec::new());
        for sql in [BY_PRIORITY, BY_AGE] {
            rows.extend(self.select(sql, id, limit, None, &mut 0)?);
        }
        let mut seen = std::collections::HashSet::new();
        Ok(rows.into_iter().filter(|row| seen.insert(row.id)).take(limit).map(|row| row.payload).collect())
    }

    /// Runs one query, and adds the sizes of its messages to `bytes`.
    fn select(
        &self,
        sql: &str,
        queue_id: i64,
        limit: usize,
        horizon: Option<i64>,
        bytes: &mut usize,
    ) -> Result<Vec<Row>, TransactionError> {
        let mut rows = Vec::new();
        if limit == 0 || *bytes >= MAX_BYTES {
            return Ok(rows);
        }
        let mut statement = self.db.prepare_cached(sql)?;
        let values = [queue_id, limit as i64, horizon.unwrap_or(i64::MAX)];
        let values = values.into_iter().take(statement.parameter_count());
        let mut found = statement.query(params_from_iter(values))?;
        while *bytes < MAX_BYTES
            && let Some(row) = found.next()?
        {
            let payload = row.get_ref(1)?.as_bytes_or_null().ok().flatten().unwrap_or_default().to_vec();
            *bytes += payload.len();
            let deliveries = row.get::<_, Option<i64>>(2)?.unwrap_or(0);
            let (id, due, expires_at) = (row.get(0)?, row.get(3)?, row.get(4)?);
            rows.push(Row { id, payload, deliveries, due, expires_at });
        }
        Ok(rows)
    }

    /// Leases messages to this connection. For a subscription without acknowledgements, it deletes them
    /// instead.
    fn lease(&self, source: &Source, rows: &[Row]) -> Result<(), TransactionError> {
        if source.no_ack {
            return rows.iter().try_for_each(|row| self.delete_message(row.id));
        }
        let mut hide = self
            .db
            .prepare_cached("UPDATE kombu_message SET visible = 0, version = version + 1 WHERE id = ?1")?;
        let mut own = self.db.prepare_cached(
            "INSERT INTO celeriac_message (id, queue_id, owner, deliveries) VALUES (?1, ?2, ?3, 1) \
             ON CONFLICT (id) DO UPDATE SET owner = excluded.owner, deliveries = deliveries + 1",
        )?;
        for row in rows {
            hide.execute([row.id])?;
            own.execute([row.id, source.queue_id, self.owner])?;
        }
        Ok(())
    }

    pub(crate) fn delete_message(&self, message: i64) -> Result<(), TransactionError> {
        self.execute("DELETE FROM celeriac_message WHERE id = ?1", [message])?;
        self.execute("DELETE FROM kombu_message WHERE id = ?1", [message])?;
        Ok(())
    }
}
