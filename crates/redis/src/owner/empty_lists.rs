//! Frees the memory in which Redis tracks the clients that have read empty lists (`forget_empty_lists.lua`).

use std::collections::BTreeSet;
use std::time::Duration;

use celeriac_broker::Error;

use super::redis_lock::RedisLock;
use crate::connection_state::ConnectionState;

/// Time between two sweeps for empty lists; of all owners, one sweeps.
const INTERVAL: Duration = Duration::from_secs(3600);
/// How many owners one script looks at.
const BATCH: usize = 50;

/// Sweeps, unless an owner has done so within the interval.
pub(super) async fn sweep(connection: &ConnectionState) -> Result<(), Error> {
    let client = &connection.client;
    if let Some(lock) = RedisLock::acquire(client, client.keys.own("aired"), INTERVAL).await?
        && let Err(error) = forget(connection).await
    {
        tracing::warn!("Cannot free the memory of empty lists in Redis until the next sweep: {error}");
        lock.release().await?;
    }
    Ok(())
}

async fn forget(connection: &ConnectionState) -> Result<(), Error> {
    let client = &connection.client;
    let names = |answer| redis::from_redis_value::<Vec<String>>(answer).unwrap_or_default();
    let owners =
        names(client.query(redis::cmd("ZRANGE").arg(client.keys.own("owners")).arg(0).arg(-1)).await?);
    let mut queues = BTreeSet::new();
    for owners in owners.chunks(BATCH) {
        queues.extend(names(client.call(&client.scripts.shared_queues, |call| call.arg(owners)).await?));
    }
    for queue in queues {
        let mut lists = client.keys.lists(&queue).collect();
        match client.call_with(&client.scripts.forget_empty_lists, &mut lists, |call| call).await {
            // The queue of another user.
            Err(Error::AccessRefused { .. }) => {}
            outcome => drop(outcome?),
        }
    }
    // Redis does not notify a connection of its own changes, and has stopped tracking these lists for it.
    connection.sessions.lists_changed(None);
    Ok(())
}
