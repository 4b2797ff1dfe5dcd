//! Restores the tasks that waited in a worker for their ETA when Redis lost its data. Celery's workers run theirs.
//!
//! A lease is also gone when another owner has requeued its message, so that one leaves a note.

use celeriac_broker::{Delivery, Envelope, Error};
use futures_util::future::try_join_all;
use redis::{Value, cmd};
use uuid::Uuid;

use crate::client::RedisClient;
use crate::connection_state::ConnectionState;
use crate::endpoint::LostSession;
use crate::lock::lock;

/// How many leases are looked up at once.
const BATCH: usize = 100;
/// For how many seconds a note waits for its worker.
const NOTE_KEPT: u64 = 86_400;

/// Call it before the leases of an owner are requeued.
pub(super) async fn note_reaping(client: &RedisClient, owner: &str) {
    // The messages have to return also in a Redis that is full.
    let _ = client.query(cmd("SET").arg(note(client, owner)).arg("").arg("EX").arg(NOTE_KEPT)).await;
}

/// Puts the copies of a session into their queues if their leases have vanished.
///
/// # Errors
/// When Redis fails. Another call continues the work.
pub(super) async fn restore(connection: &ConnectionState, session: &LostSession) -> Result<(), Error> {
    let (client, Some(prefix)) = (&connection.client, session.prefixes.first()) else { return Ok(()) };
    // Workers of 0.3.0 leave no note. A restart, a failover and a flush all change the mark.
    if session.mark.is_some() && connection.mark == session.mark {
        lock(&session.copies).clear();
    }
    let mut restored = 0;
    while !lock(&session.copies).is_empty() {
        let batch: Vec<_> = lock(&session.copies).iter().rev().take(BATCH).cloned().collect();
        let are_leased = try_join_all(batch.iter().map(|copy| is_leased(client, prefix, copy.tag))).await?;
        let note = note(client, prefix.split('.').next().unwrap_or_default());
        let is_reaped = client.query(cmd("GET").arg(note)).await? != Value::Nil;
        let lost = batch.iter().zip(are_leased).filter(|(_, is_leased)| !is_leased && !is_reaped);
        let pushes: Vec<_> = lost.map(|(copy, _)| push(client, copy)).collect();
        restored += try_join_all(pushes).await?.len();
        let mut copies = lock(&session.copies);
        let left = copies.len().saturating_sub(batch.len());
        copies.truncate(left);
    }
    if restored > 0 {
        tracing::warn!(
            "Redis has lost data: {restored} tasks that waited here for their ETA are back in their queues"
        );
        connection.sessions.lists_changed(None);
    }
    Ok(())
}

async fn is_leased(client: &RedisClient, prefix: &str, tag: u64) -> Result<bool, Error> {
    let found = client.query(cmd("HEXISTS").arg(client.keys.unacked()).arg(format!("{prefix}{tag}"))).await?;
    Ok(found != Value::Int(0))
}

async fn push(client: &RedisClient, copy: &Delivery) -> Result<(), Error> {
    let Delivery { message, exchange, routing_key, queue, redelivered, .. } = copy;
    let list = client.keys.list(queue, client.keys.step(message.properties.priority));
    let envelope = Envelope {
        message: message.clone(),
        exchange: exchange.clone(),
        routing_key: routing_key.clone(),
        redelivered: *redelivered,
        delivery_tag: Uuid::new_v4().to_string(),
    };
    match envelope.encode() {
        Ok(payload) => drop(client.query(cmd("RPUSH").arg(list).arg(payload)).await?),
        Err(error) => tracing::error!("Cannot restore a task of the queue {queue}: {error}"),
    }
    Ok(())
}

fn note(client: &RedisClient, owner: &str) -> String {
    client.keys.own(&format!("reaped.{owner}"))
}
