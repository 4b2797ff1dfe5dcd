//! Subscriptions, the length of queues, and deleting them. An *owner* is a connection, and `reap` removes the dead ones
//! with all that they held. A *session* is one of its consumers. `visible = 1` means that nobody holds a message.
//! Effects apply in memory after the commit; `Effect::Ready` has the sessions look at their queues again.
//! `celeriac_message` and `celeriac_queue` have the data for which kombu's row of the same id has no columns.

use celeriac_broker::{Error, Prefetch, QueueLoad, Subscription};
use rusqlite::params;

use super::{Effect, Transaction};
use crate::lease::Source;
use crate::transaction_error::TransactionError;

impl Transaction<'_> {
    pub(crate) fn queue_id(&self, name: &str) -> Result<i64, TransactionError> {
        let id = self.row("SELECT id FROM kombu_queue WHERE name = ?1", [name], |row| row.get(0))?;
        id.ok_or_else(|| Error::NotFound(format!("queue {name}")).into())
    }

    pub(crate) fn refused(&self, queue: &str) -> TransactionError {
        let broker = format!("sqlite:///{}", self.path.display());
        let reason = format!("queue {queue} is in exclusive use by another connection");
        Error::AccessRefused { broker, reason }.into()
    }

    pub(crate) fn queue_len(&mut self, name: &str) -> Result<u64, TransactionError> {
        self.expire_messages()?;
        let id = self.queue_id(name)?;
        let sql = "SELECT count(*) FROM kombu_message WHERE queue_id = ?1 AND visible = 1";
        let count: i64 = self.row(sql, [id], |row| row.get(0))?.unwrap_or(0);
        Ok(count.unsigned_abs())
    }

    /// Consumers of dead processes do not count.
    pub(crate) fn queue_load(&mut self, name: &str) -> Result<QueueLoad, TransactionError> {
        self.reap()?;
        let sql = "SELECT count(*) FROM celeriac_consumer WHERE queue_id = ?1";
        let consumers: u32 = self.row(sql, [self.queue_id(name)?], |row| row.get(0))?.unwrap_or(0);
        Ok(QueueLoad { messages: self.queue_len(name)?, consumers: consumers as usize })
    }

    pub(crate) fn purge(&mut self, name: &str) -> Result<u64, TransactionError> {
        self.expire_messages()?;
        let id = self.queue_id(name)?;
        self.execute(
            "DELETE FROM celeriac_message WHERE owner IS NULL AND id IN \
             (SELECT id FROM kombu_message WHERE queue_id = ?1 AND visible = 1)",
            [id],
        )?;
        let count = self.execute("DELETE FROM kombu_message WHERE queue_id = ?1 AND visible = 1", [id])?;
        Ok(count as u64)
    }

    pub(crate) fn delete_queue_named(&mut self, name: &str) -> Result<(), TransactionError> {
        match self.queue_id(name) {
            Ok(id) => self.delete_queue(id),
            Err(TransactionError::Refused(_)) => Ok(()), // there is no such queue
            Err(error) => Err(error),
        }
    }

    /// Deletes a queue with its messages and bindings. Other connections notice this at their next fetch.
    pub(crate) fn delete_queue(&mut self, id: i64) -> Result<(), TransactionError> {
        self.execute(
            "DELETE FROM celeriac_message WHERE id IN (SELECT id FROM kombu_message WHERE queue_id = ?1)",
            [id],
        )?;
        self.execute("DELETE FROM kombu_message WHERE queue_id = ?1", [id])?;
        let exchanges: Vec<String> =
            self.column("SELECT DISTINCT exchange FROM celeriac_binding WHERE queue_id = ?1", [id])?;
        self.execute("DELETE FROM celeriac_binding WHERE queue_id = ?1", [id])?;
        for exchange in exchanges {
            self.execute(
                "DELETE FROM celeriac_exchange WHERE name = ?1 AND auto_delete AND NOT EXISTS \
                 (SELECT 1 FROM celeriac_binding WHERE exchange = ?1)",
                [exchange],
            )?;
        }
        self.execute("DELETE FROM celeriac_consumer WHERE queue_id = ?1", [id])?;
        self.execute("DELETE FROM celeriac_queue WHERE id = ?1", [id])?;
        self.execute("DELETE FROM kombu_queue WHERE id = ?1", [id])?;
        self.effects.push(Effect::Ready);
        Ok(())
    }

    pub(crate) fn subscribe(
        &mut self,
        session: u64,
        subscription: &Subscription,
    ) -> Result<(), TransactionError> {
        if subscription.offset.is_some() {
            return Err(Error::Unsupported { transport: "sqlite", what: "start at an offset" }.into());
        }
        let state = self.session(session)?;
        let name = subscription.queue.as_str();
        let id = self.queue_id(name)?;
        if state.consumes(id) {
            return Ok(());
        }
        let conflicts_with_exclusive_use = |tx: &Self| -> rusqlite::Result<bool> {
            let sql = "SELECT EXISTS (SELECT 1 FROM celeriac_queue WHERE id = ?1 AND owner IS NOT NULL AND owner <> ?2) \
                       OR EXISTS (SELECT 1 FROM celeriac_consumer WHERE queue_id = ?1 AND (exclusive OR ?3))";
            let taken = tx.row(sql, params![id, tx.owner, subscription.exclusive], |row| row.get(0))?;
            Ok(taken.unwrap_or(false))
        };
        if conflicts_with_exclusive_use(self)? {
            // The other connection may be dead. Its exclusive queue is then deleted with it.
            self.reap()?;
            self.queue_id(name)?;
            if conflicts_with_exclusive_use(self)? {
                return Err(self.refused(name));
            }
        }
        self.execute(
            "INSERT OR REPLACE INTO celeriac_consumer (queue_id, owner, session, exclusive) VALUES (?1, ?2, ?3, ?4)",
            params![id, self.owner, session.cast_signed(), subscription.exclusive],
        )?;
        let sql = "SELECT max_priority IS NOT NULL FROM celeriac_queue WHERE id = ?1";
        let priorities = self.row(sql, [id], |row| row.get(0))?.unwrap_or(false);
        let (queue, no_ack) = (name.into(), subscription.no_ack);
        let source = Source { queue, queue_id: id, no_ack, priorities, is_countdowns_turn: false.into() };
        self.effects.push(Effect::Subscribed { session, source });
        Ok(())
    }

    pub(crate) fn unsubscribe(&mut self, session: u64, name: &str) -> Result<(), TransactionError> {
        let Some(queue_id) = self.session(session)?.source_named(name).map(|source| source.queue_id) else {
            return Ok(());
        };
        self.effects.push(Effect::Unsubscribed { session, queue_id });
        self.remove_consumer(session, queue_id)
    }

    pub(crate) fn remove_consumer(&mut self, session: u64, queue_id: i64) -> Result<(), TransactionError> {
        self.execute(
            "DELETE FROM celeriac_consumer WHERE queue_id = ?1 AND owner = ?2 AND session = ?3",
            params![queue_id, self.owner, session.cast_signed()],
        )?;
        self.consumer_removed(queue_id)
    }

    /// Deletes an auto-delete queue that has lost its last consumer, or starts the time after which an unused
    /// queue expires.
    pub(crate) fn consumer_removed(&mut self, id: i64) -> Result<(), TransactionError> {
        let sql = "SELECT auto_delete FROM celeriac_queue WHERE id = ?1 AND NOT EXISTS \
                   (SELECT 1 FROM celeriac_consumer WHERE queue_id = ?1)";
        match self.row(sql, [id], |row| row.get::<_, bool>(0))? {
            Some(true) => self.delete_queue(id),
            Some(false) => {
                self.execute("UPDATE celeriac_queue SET used_at = ?2 WHERE id = ?1", [id, self.now])?;
                self.note_expiry(id)
            }
            None => Ok(()),
        }
    }

    pub(crate) fn set_prefetch(&mut self, session: u64, prefetch: Prefetch) -> Result<(), TransactionError> {
        self.session(session)?;
        self.effects.push(Effect::Prefetch { session, prefetch });
        Ok(())
    }

    /// Ends a session: requeues what it holds, and removes its consumers.
    pub(crate) fn close_session(&mut self, session: u64) -> Result<(), TransactionError> {
        let Ok(state) = self.session(session) else { return Ok(()) };
        for lease in state.held.values() {
            self.requeue(lease)?;
        }
        for queue_id in state.sources.keys() {
            self.remove_consumer(session, *queue_id)?;
        }
        self.effects.push(Effect::Closed { session });
        Ok(())
    }
}
