//! Owners: connections that are registered in Redis under a name, so that they can hold leases.
//!
//! An owner sends regular heartbeats ([`heartbeat`]). Others see when they stop ([`verdict`]); one of them
//! *reaps* the dead owner ([`reaper`]): its messages are requeued, and its temporary queues are deleted. Python workers
//! send no heartbeats; their messages are requeued after the visibility timeout ([`sweeper`]). Owners whose ACL gives
//! them another key prefix are judged by their leases ([`foreign`]). A worker that connects again keeps the leases of
//! its running tasks ([`carried`]), and finds the leases that Redis has lost ([`vanished`]).

pub(crate) mod carried;
mod foreign;
mod heartbeat;
pub(crate) mod reaper;
mod redis_lock;
pub(crate) mod shared_queues;
pub(crate) mod sweeper;
pub(crate) mod vanished;
mod verdict;

use std::sync::Arc;

use celeriac_broker::Error;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::heartbeat::Request;
use crate::connection_state::{CLAIM, ConnectionState};

/// Makes a connection an owner, unless it is one.
pub(crate) async fn register(connection: &Arc<ConnectionState>) -> Result<(), Error> {
    connection.register(start(connection)).await
}

/// Extends the owner's *claim*: the time until which nobody reaps it, so that its worker may start tasks. Call it after
/// a fetch that was sent at `asked`, whose success shows that the owner was still registered. A slow answer may be
/// outdated, so a heartbeat then asks again.
///
/// # Errors
/// [`Error::Lost`], also when others have reaped the owner meanwhile.
pub(crate) async fn confirm_fetch(connection: &ConnectionState, asked: Instant) -> Result<(), Error> {
    connection.confirm_claim(asked);
    if asked.elapsed() > CLAIM / 2 {
        let asked = Instant::now();
        match heartbeat::send(connection, Request::default()).await {
            Ok(_) => connection.confirm_claim_again(asked),
            Err(error @ Error::Lost(_)) => return Err(error),
            // The fetched messages stay leased. If the claim has run out, the worker requeues them instead.
            Err(_) => {}
        }
    }
    Ok(())
}

/// Sends the first heartbeat, and starts the tasks of an owner.
async fn start(connection: &Arc<ConnectionState>) -> Result<Vec<JoinHandle<()>>, Error> {
    heartbeat::send(connection, Request { is_first: true, ..Request::default() }).await?;
    // The heartbeat reports dead owners to the reaper. If the channel is full, the next heartbeat reports them again.
    let (reports, receiver) = mpsc::channel(1);
    let heartbeat = heartbeat::run(Arc::downgrade(connection), reports);
    let reaper = reaper::run(Arc::downgrade(connection), receiver);
    Ok(vec![connection.runtime.spawn(heartbeat), connection.runtime.spawn(reaper)])
}
