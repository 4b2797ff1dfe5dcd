//! Cleans up after dead *owners* (registered connections) in the queues that others use too.
//!
//! - It requeues messages that are stuck in a *handover list*, their stop between the queue and a lease.
//! - It frees the memory in which Redis tracks who has read a key (`CLIENT TRACKING`), by touching that key.
//! - It deletes durable queues of single processes once they have expired.

use std::collections::BTreeSet;
use std::time::Duration;

use celeriac_broker::Error;
use redis::Value;

use super::redis_lock::RedisLock;
use crate::client::RedisClient;
use crate::connection_state::ConnectionState;
use crate::signals::Change;

/// Time between two sweeps; of all owners, one sweeps.
const INTERVAL: Duration = Duration::from_secs(3600);
/// How many owners one script looks at.
const BATCH: usize = 50;

/// Sweeps the queues of all owners, unless an owner has done so within the interval.
pub(super) async fn sweep(connection: &ConnectionState) -> Result<(), Error> {
    let client = &connection.client;
    // The lock of sweeps is the key `aired`. It is kept after a success, so its expiry times the next sweep.
    if let Some(lock) = RedisLock::acquire(client, client.keys.own("aired"), INTERVAL).await?
        && let Err(error) = sweep_all(connection).await
    {
        tracing::warn!("Cannot free the memory in which Redis tracks clients until the next sweep: {error}");
        lock.release().await?;
    }
    Ok(())
}

/// Returns messages to their queues that Redis was handing to an owner when it died.
pub(super) async fn empty_handovers(connection: &ConnectionState, owner: &str) -> Result<(), Error> {
    for queue in queues_of(&connection.client, &[owner.to_owned()]).await? {
        empty_handover(connection, &queue).await?;
    }
    Ok(())
}

async fn sweep_all(connection: &ConnectionState) -> Result<(), Error> {
    let client = &connection.client;
    let owners = client.query(redis::cmd("ZRANGE").arg(client.keys.own("owners")).arg(0).arg(-1)).await?;
    let queues = queues_of(client, &names(owners)).await?;
    for queue in &queues {
        empty_handover(connection, queue).await?;
        let mut lists = client.keys.lists(queue).collect();
        if_permitted(client.call_with(&client.scripts.forget_empty_lists, &mut lists, |call| call).await)?;
    }
    // Redis has stopped tracking these lists for this connection too, without a notification.
    connection.sessions.lists_changed(Change::All);
    for queue in &queues {
        if_permitted(client.call(&client.scripts.untrack_bindings, |call| call.arg(queue)).await)?;
    }
    // The script deletes one batch, and returns 1 if more may be due.
    while if_permitted(client.call(&client.scripts.expire_queues, |call| call).await)? == Value::Int(1) {}
    Ok(())
}

/// Moves the messages of a queue's handover list to its front. Returns whether there were any.
pub(crate) async fn empty_handover(connection: &ConnectionState, queue: &str) -> Result<bool, Error> {
    let client = &connection.client;
    // A queue has a list for each priority, and the messages go to the first.
    let mut keys = client.keys.lists(queue).take(1).chain([client.keys.handover(queue)]).collect();
    let moved = client.call_with(&client.scripts.empty_handover, &mut keys, |call| call).await;
    let has_moved = if_permitted(moved)? != Value::Int(0);
    if has_moved {
        connection.sessions.lists_changed(Change::Own(&keys));
    }
    Ok(has_moved)
}

/// The queues of these owners that are neither exclusive nor bound to a fan-out exchange.
async fn queues_of(client: &RedisClient, owners: &[String]) -> Result<BTreeSet<String>, Error> {
    let mut queues = BTreeSet::new();
    for owners in owners.chunks(BATCH) {
        let mut keys = owners.iter().map(|owner| client.keys.owned(owner)).collect();
        let call = client.call_with(&client.scripts.shared_queues, &mut keys, |call| call.arg(owners));
        queues.extend(names(call.await?));
    }
    Ok(queues)
}

/// Treats a denied script as one that has found nothing to do.
fn if_permitted(outcome: Result<Value, Error>) -> Result<Value, Error> {
    match outcome {
        // The queue of another user.
        Err(Error::AccessRefused { .. }) => Ok(Value::Int(0)),
        outcome => outcome,
    }
}

fn names(answer: Value) -> Vec<String> {
    redis::from_redis_value(answer).unwrap_or_default()
}
