//! Tells a worker which of its leases Redis has lost, so that it runs those countdowns from memory.
//!
//! A lease is also gone when another owner has requeued its message, so that one leaves a note.

use celeriac_broker::Error;
use futures_util::future::try_join_all;
use redis::{Value, cmd};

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

/// Answers the question of a session. Call it before its leases are requeued.
///
/// # Errors
/// When Redis fails. Another call begins anew.
pub(super) async fn report(connection: &ConnectionState, session: &LostSession) -> Result<(), Error> {
    let tags = lock(&session.question).as_ref().map(|question| question.tags.clone());
    let (Some(tags), Some(prefix)) = (tags, session.prefixes.first()) else { return Ok(()) };
    let (client, mut vanished) = (&connection.client, Vec::new());
    for batch in tags.chunks(BATCH) {
        let are_leased = try_join_all(batch.iter().map(|tag| is_leased(client, prefix, *tag))).await?;
        vanished
            .extend(batch.iter().zip(are_leased).filter(|(_, is_leased)| !is_leased).map(|(tag, _)| *tag));
    }
    let note = note(client, prefix.split('.').next().unwrap_or_default());
    if client.query(cmd("GET").arg(note)).await? != Value::Nil {
        vanished.clear();
    }
    if let Some(question) = lock(&session.question).take() {
        let _ = question.answer.send(vanished); // the worker has ended
    }
    Ok(())
}

async fn is_leased(client: &RedisClient, prefix: &str, tag: u64) -> Result<bool, Error> {
    let found = client.query(cmd("HEXISTS").arg(client.keys.unacked()).arg(format!("{prefix}{tag}"))).await?;
    Ok(found != Value::Int(0))
}

fn note(client: &RedisClient, owner: &str) -> String {
    client.keys.own(&format!("reaped.{owner}"))
}
