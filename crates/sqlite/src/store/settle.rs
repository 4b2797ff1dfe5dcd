//! Acknowledges, requeues and dead-letters the messages that this connection has leased. A lease is a row of
//! `celeriac_message` whose `owner` is this connection. `progress` counts settlements for a worker that waits to stop.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use celeriac_broker::{Address, Death, DeathReason, Envelope, Settlement};
use rusqlite::params;

use super::{Effect, EncodedMessage, Transaction};
use crate::lease::Lease;
use crate::raw_message;
use crate::transaction_error::TransactionError;

impl Transaction<'_> {
    pub(crate) fn settle(
        &mut self,
        session: u64,
        settlements: &[Settlement],
        progress: &AtomicU64,
    ) -> Result<(), TransactionError> {
        let state = self.session(session)?;
        let mut tags = Vec::with_capacity(settlements.len());
        for settlement in settlements {
            progress.fetch_add(1, Ordering::Relaxed);
            match *settlement {
                Settlement::AckThrough(last) => {
                    for (tag, lease) in state.held.range(..=last) {
                        self.ack(lease)?;
                        tags.push(*tag);
                    }
                }
                // `Keep` would acknowledge without freeing the place. This broker does not offer it, so it never comes.
                Settlement::Ack(tag)
                | Settlement::Keep(tag)
                | Settlement::Requeue(tag)
                | Settlement::Reject(tag) => {
                    let Some(lease) = state.held.get(&tag) else { continue };
                    match settlement {
                        Settlement::Requeue(_) => self.requeue(lease)?,
                        Settlement::Reject(_) => self.reject(lease)?,
                        _ => self.ack(lease)?,
                    }
                    tags.push(tag);
                }
            }
        }
        self.effects.push(Effect::Settled { session, tags });
        Ok(())
    }

    /// Takes back the count of a delivery whose task will not start, so that it does not look redelivered after a
    /// requeue. It also sets `header`, a name and a number, in the message if the lease still exists.
    pub(crate) fn keep_fresh(
        &mut self,
        session: u64,
        tag: u64,
        header: Option<(&str, u32)>,
    ) -> Result<(), TransactionError> {
        let Some(lease) = self.session(session)?.held.get(&tag) else { return Ok(()) };
        let sql = "UPDATE celeriac_message SET deliveries = deliveries - 1 WHERE id = ?1 AND owner = ?2";
        if let (1.., Some((name, value))) = (self.execute(sql, [lease.message, self.owner])?, header) {
            let sql = "UPDATE kombu_message SET payload = json_set(payload, '$.headers.' || ?2, ?3) \
                       WHERE id = ?1 AND json_valid(payload)";
            self.execute(sql, params![lease.message, name, value])?;
        }
        Ok(())
    }

    /// Ends a lease. Returns false if it ended before, in this transaction or because its queue was deleted.
    fn end_lease(&self, lease: &Lease) -> Result<bool, TransactionError> {
        let sql = "DELETE FROM celeriac_message WHERE id = ?1 AND owner = ?2";
        Ok(self.execute(sql, [lease.message, self.owner])? > 0)
    }

    fn ack(&self, lease: &Lease) -> Result<(), TransactionError> {
        if self.end_lease(lease)? {
            self.execute("DELETE FROM kombu_message WHERE id = ?1", [lease.message])?;
        }
        Ok(())
    }

    /// Returns a message to its old position in the queue. Its number of deliveries is kept.
    pub(crate) fn requeue(&mut self, lease: &Lease) -> Result<(), TransactionError> {
        let sql = "UPDATE celeriac_message SET owner = NULL WHERE id = ?1 AND owner = ?2";
        if self.execute(sql, [lease.message, self.owner])? > 0 {
            self.execute(
                "UPDATE kombu_message SET visible = 1, version = version + 1 WHERE id = ?1",
                [lease.message],
            )?;
            self.effects.push(Effect::Ready);
        }
        Ok(())
    }

    fn reject(&mut self, lease: &Lease) -> Result<(), TransactionError> {
        if self.end_lease(lease)? {
            self.dead_letter(lease, DeathReason::Rejected)?;
        }
        Ok(())
    }

    /// Sends a message to the dead-letter exchange of its queue, if there is one, and deletes it from the
    /// queue.
    pub(crate) fn dead_letter(&mut self, lease: &Lease, reason: DeathReason) -> Result<(), TransactionError> {
        let sql = "SELECT k.name, q.dead_letter_exchange, q.dead_letter_routing_key FROM celeriac_queue q \
                   JOIN kombu_queue k ON k.id = q.id WHERE q.id = ?1 AND q.dead_letter_exchange IS NOT NULL";
        let target = self.row(sql, [lease.queue_id], |row| {
            Ok((row.get::<_, String>(0)?, row.get::<_, String>(1)?, row.get::<_, Option<String>>(2)?))
        })?;
        if let Some((queue, exchange, routing_key)) = target {
            let sql = "SELECT payload FROM kombu_message WHERE id = ?1";
            let read =
                |row: &rusqlite::Row<'_>| Ok(row.get_ref(0)?.as_bytes_or_null()?.map(Bytes::copy_from_slice));
            if let Some(payload) = self.row(sql, [lease.message], read)?.flatten() {
                self.send_to_exchange(payload, &queue, exchange, routing_key, reason)?;
            }
        }
        self.delete_message(lease.message)
    }

    fn send_to_exchange(
        &mut self,
        payload: Bytes,
        queue: &str,
        exchange: String,
        routing_key: Option<String>,
        reason: DeathReason,
    ) -> Result<(), TransactionError> {
        let mut envelope =
            Envelope::decode(payload.clone()).unwrap_or_else(|_| raw_message::wrap(payload, queue));
        let death = Death { reason, queue, exchange: &envelope.exchange, routing_key: &envelope.routing_key };
        // `record` adds the `x-death` headers, and returns false for a message that would circulate forever.
        if !death.record(&mut envelope.message) {
            return Ok(());
        }
        let routing_key = routing_key.unwrap_or(envelope.routing_key);
        let address = Address { exchange, routing_key, mandatory: false };
        let sent = EncodedMessage::new(address, envelope.message)
            .map_err(TransactionError::from)
            .and_then(|encoded| self.publish(&encoded));
        match sent {
            // If the dead-letter exchange does not exist, the message is dropped.
            Ok(_) | Err(TransactionError::Refused(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
