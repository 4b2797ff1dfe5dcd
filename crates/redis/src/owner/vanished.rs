//! Tells a worker that connects again which of its leases Redis has lost with its data, so that it runs those tasks from memory.
//!
//! A lease is also gone when somebody has requeued its message, or when Redis is restored from a snapshot older than
//! the fetch. So a missing lease counts as lost only if all of this holds:
//!
//! - The address is the same. Another one may be another server.
//! - The *epoch* has changed: a random value that the first worker leaves. It has no lifetime, so the policies `volatile-*`
//!   never evict it.
//! - The lost connection (the *owner* of the leases) is no longer registered. Other policies can evict the epoch alone.
//! - There is no *note*: a key that a worker leaves when it requeues the messages of an owner that seems dead.

use celeriac_broker::Error;
use celeriac_broker::lock::lock;
use futures_util::future::try_join_all;
use redis::{Value, cmd};
use uuid::Uuid;

use crate::client::RedisClient;
use crate::connection_state::ConnectionState;
use crate::endpoint::LostSession;
use crate::reply::text;

/// How many leases are looked up at once.
const BATCH: usize = 100;
/// For how many seconds a note waits for its worker.
const NOTE_KEPT: u64 = 86_400;

/// The current epoch, which begins now if there is none.
pub(crate) async fn epoch(client: &RedisClient) -> Option<String> {
    let new = Uuid::new_v4().simple().to_string();
    text(client.call(&client.scripts.epoch, |call| call.arg(&new)).await.ok()?)
}

/// Leaves the note for an owner. Call it before its leases are requeued.
pub(super) async fn note_reaping(client: &RedisClient, owner: &str) {
    // A full Redis refuses this write. The error is ignored, since the messages must be requeued anyway.
    let _ = client.query(cmd("SET").arg(note(client, owner)).arg("").arg("EX").arg(NOTE_KEPT)).await;
}

/// Sends the worker the tags of a lost session's vanished leases, if it has asked for them. Call it before the leases
/// are requeued. After an error, another call begins anew.
pub(super) async fn report(connection: &ConnectionState, session: &LostSession) -> Result<(), Error> {
    // `question` is the worker's request: the tags to look up, and a channel for the answer. It is answered once.
    let tags = lock(&session.question).as_ref().map(|question| question.tags.clone());
    // A lease's name is a prefix of the form `owner.session.`, and then the delivery's tag. Each connection that takes
    // the leases over adds a prefix, but renames them only after this answer. So all still have the first prefix.
    let (Some(tags), Some(prefix)) = (tags, session.prefixes.first()) else { return Ok(()) };
    let (client, mut vanished) = (&connection.client, Vec::new());
    for batch in tags.chunks(BATCH) {
        let are_leased = try_join_all(batch.iter().map(|tag| is_leased(client, prefix, *tag))).await?;
        vanished
            .extend(batch.iter().zip(are_leased).filter(|(_, is_leased)| !is_leased).map(|(tag, _)| *tag));
    }
    let owner = prefix.split('.').next().unwrap_or_default();
    // Each condition means that no loss of data is proven. The note is read last, since it is written before the owner
    // is unregistered.
    if session.epoch.is_none()
        || session.display_url != client.display_url
        || session.epoch == text(client.query(cmd("GET").arg(client.keys.own("epoch"))).await?)
        || client.query(cmd("ZSCORE").arg(client.keys.own("owners")).arg(owner)).await? != Value::Nil
        || client.query(cmd("GET").arg(note(client, owner))).await? != Value::Nil
    {
        vanished.clear();
    }
    if let Some(question) = lock(&session.question).take() {
        let _ = question.answer.send(vanished); // fails only if the worker has ended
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
