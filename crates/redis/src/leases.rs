//! Leases: messages that somebody has taken and not settled yet (kombu's `unacked` and `unacked_index`).
//!
//! A lease's *tag* is its key there. For celeriac it is `owner.session.number`, where the *owner* is the connection
//! that holds the lease. For Python it is random.

pub(crate) mod format;
pub(crate) mod large;

use std::collections::HashMap;
use std::sync::atomic::Ordering;

use celeriac_broker::Error;
use celeriac_broker::lock::lock;
use futures_util::future::try_join_all;
use redis::{Cmd, Value};

use self::format::{Mark, RequeuedMessage};
use crate::client::RedisClient;
use crate::connection_state::ConnectionState;
use crate::keys::Keys;
use crate::namespace::owner_of;
use crate::reply::{bytes, number};
use crate::signals::Change;

/// How many leases one call ends. ElastiCache Serverless takes at most 3,999 arguments.
pub(crate) const MAX_ENDED: usize = 2000;
/// How many messages one script requeues.
const BATCH: usize = 100;
/// How many bytes of an unreadable lease are logged.
const LOGGED_BYTES: usize = 200;

/// Deletes leases with their messages.
pub(crate) async fn end(client: &RedisClient, tags: &[String]) -> Result<(), Error> {
    for tags in tags.chunks(MAX_ENDED) {
        client.query(redis::cmd("HDEL").arg(client.keys.unacked()).arg(tags)).await?;
        client.query(redis::cmd("ZREM").arg(client.keys.unacked_index()).arg(tags)).await?;
    }
    Ok(())
}

/// Puts leased messages back into their queues, so that the first one is served first. With `limit`, only leases that
/// were last renewed before it. Returns how many messages were requeued.
///
/// # Errors
/// [`Error::NotAccepted`] when large messages could not be moved, and [`Error::AccessRefused`] when the user may not use
/// some of the queues. All other messages are requeued then.
pub(crate) async fn requeue(
    connection: &ConnectionState,
    tags: Vec<String>,
    limit: Option<&str>,
) -> Result<i64, Error> {
    requeue_abandoned(connection, tags, limit, None).await
}

/// Like [`requeue`]. For a dead worker, `last_seen` is its last sign of life in seconds since 1970, which each message
/// gets as a header.
pub(crate) async fn requeue_abandoned(
    connection: &ConnectionState,
    mut tags: Vec<String>,
    limit: Option<&str>,
    last_seen: Option<u64>,
) -> Result<i64, Error> {
    let client = &connection.client;
    let (mut count, mut large, mut failure) = (0, Vec::new(), None);
    let mut changed = Vec::new();
    // The message that is put back last is served first, so the last batch goes first.
    while !tags.is_empty() {
        let batch: Vec<_> = tags.iter().rev().take(BATCH).cloned().collect();
        let answer = client.call(&client.scripts.read_leases, |call| call.arg(&batch)).await?;
        let Value::Array(leases) = answer else {
            return Err(Error::NotAccepted("unexpected reply from Redis".to_owned()));
        };
        // The script returns only as many leases as fit into one answer.
        let done = leases.len().clamp(1, batch.len());
        // In place of a lease that is too large for an answer, the script returns its size.
        count += match leases.as_slice() {
            [Value::Int(size)] => {
                large.push((batch[0].clone(), *size));
                0
            }
            _ => {
                let messages = read_all(connection, &batch[..done], leases.into_iter().map(bytes), last_seen);
                requeue_permitted(client, messages, limit, &mut changed, &mut failure).await?
            }
        };
        tags.truncate(tags.len() - done);
        connection.requeued.fetch_add(1, Ordering::Relaxed); // shows that this loop is not stuck
    }
    // The sessions hear of them only now, so that they fetch the first message first.
    connection.sessions.lists_changed(Change::Own(&changed));
    // Large messages come last, so that their slow transfer does not delay the others.
    for (tag, size) in large {
        let mark = take_mark(connection, &tag, last_seen);
        match requeue_large(connection, &[tag], size, limit, mark).await {
            Ok(moved) => count += moved,
            // Only the socket for this message has failed, not the connection.
            Err(error) => {
                let reason = format!("cannot requeue a message of {size} bytes: {error}");
                tracing::error!("{reason}");
                failure = Some(Error::NotAccepted(reason));
            }
        }
    }
    failure.map_or(Ok(count), Err)
}

/// Requeues one large message over a socket of its own. `tag` has exactly one element.
async fn requeue_large(
    connection: &ConnectionState,
    tag: &[String],
    size: i64,
    limit: Option<&str>,
    mark: Mark,
) -> Result<i64, Error> {
    let socket = large::open_socket(&connection.client, size, /* failures */ 0).await?;
    let lease = large::fetch(&socket, &tag[0]).await?;
    let (name, keys) = (tag[0].clone(), connection.client.keys.clone());
    // Parsing so much JSON takes a while, and this thread also sends the heartbeats.
    let message = tokio::task::spawn_blocking(move || read(&name, lease, &keys, mark)).await;
    let message = message.map_err(|error| Error::Lost(error.to_string()))?;
    let mut changed = Vec::new();
    let count = requeue_batch(&socket, tag.first().zip(message).as_slice(), limit, &mut changed).await?;
    connection.sessions.lists_changed(Change::Own(&changed));
    Ok(count)
}

/// A message with the tag of its lease.
type Leased<'a> = (&'a String, RequeuedMessage);

fn read_all<'a>(
    connection: &ConnectionState,
    tags: &'a [String],
    leases: impl Iterator<Item = Option<Vec<u8>>>,
    last_seen: Option<u64>,
) -> Vec<Leased<'a>> {
    let messages = tags.iter().zip(leases).filter_map(|(tag, lease)| {
        Some((tag, read(tag, lease, &connection.client.keys, take_mark(connection, tag, last_seen))?))
    });
    messages.collect()
}

/// Requeues the messages whose queues the user may use, and leaves an error for the others in `denial`. Redis refuses a
/// whole script for one forbidden key, so after a refusal each destination gets its own call.
async fn requeue_permitted(
    client: &RedisClient,
    mut messages: Vec<Leased<'_>>,
    limit: Option<&str>,
    changed: &mut Vec<String>,
    denial: &mut Option<Error>,
) -> Result<i64, Error> {
    match requeue_batch(client, &messages, limit, changed).await {
        Err(Error::AccessRefused { .. }) => {}
        outcome => return outcome,
    }
    let route = |(_, message): &Leased<'_>| (message.exchange.clone(), message.routing_key.clone());
    messages.sort_by_cached_key(route);
    let mut count = 0;
    for same in messages.chunk_by(|one, next| route(one) == route(next)) {
        match requeue_batch(client, same, limit, changed).await {
            Err(error @ Error::AccessRefused { .. }) => *denial = Some(error),
            outcome => count += outcome?,
        }
    }
    Ok(count)
}

/// Adds the keys that it may have changed to `changed`.
async fn requeue_batch(
    client: &RedisClient,
    messages: &[Leased<'_>],
    limit: Option<&str>,
    changed: &mut Vec<String>,
) -> Result<i64, Error> {
    // A script that lacks a key must be sent again with all messages, so the known lists are declared at once.
    let direct = messages.iter().map(|(_, message)| message);
    let direct = direct.filter(|message| message.exchange.is_empty() && !message.routing_key.is_empty());
    let mut lists: Vec<_> =
        direct.map(|message| client.keys.list(&message.routing_key, message.step)).collect();
    lists.dedup();
    let call = client.call_with(&client.scripts.requeue, &mut lists, |call| {
        for (tag, message) in messages {
            // The script requeues a lease only if it was last renewed before its limit. The default is "" (any age)
            // for a lease of celeriac, and "0" (never) for one of Python.
            let is_own = owner_of(tag).is_some();
            let limit = if is_own { limit.unwrap_or_default() } else { limit.unwrap_or("0") };
            call.arg(tag).arg(&message.exchange).arg(&message.routing_key).arg(message.step);
            call.arg(&message.payload).arg(limit);
        }
        call
    });
    let count = number(&call.await?).unwrap_or(0);
    changed.extend(lists.into_iter().filter(|_| count > 0));
    Ok(count)
}

/// Turns the content of a lease into a message to requeue. A malformed lease is logged and skipped.
fn read(tag: &str, lease: Option<Vec<u8>>, keys: &Keys, mark: Mark) -> Option<RequeuedMessage> {
    // The tag has a time but no message. An empty message stands in, so that the script removes the tag.
    let Some(lease) = lease.as_deref() else { return Some(RequeuedMessage::default()) };
    let message = format::read(tag, lease, keys, mark);
    if message.is_none() {
        let start = String::from_utf8_lossy(lease.get(..LOGGED_BYTES).unwrap_or(lease));
        tracing::error!(tag, %start, "skipping a malformed lease");
    }
    message
}

/// Chooses the headers of a requeued message. It is marked as redelivered, unless its tag is in `fresh`: the leases
/// that the worker returns as if they had never been delivered. That entry is used up here.
fn take_mark(connection: &ConnectionState, tag: &str, last_seen: Option<u64>) -> Mark {
    let returned = last_seen.map_or(Mark::Redelivered, Mark::Abandoned);
    lock(&connection.fresh).remove(tag).map_or(returned, Mark::Fresh)
}

/// The tags of an owner's leases, oldest first.
pub(crate) async fn leases_of(client: &RedisClient, owner: &str) -> Result<Vec<String>, Error> {
    Ok(leases_of_all(client, &[owner.to_owned()]).await?.remove(owner).unwrap_or_default())
}

/// The same for several owners, with one scan.
pub(crate) async fn leases_of_all(
    client: &RedisClient,
    owners: &[String],
) -> Result<HashMap<String, Vec<String>>, Error> {
    let mut leases: HashMap<_, _> = owners.iter().map(|owner| (owner.clone(), Vec::new())).collect();
    let glob = match owners {
        [] => return Ok(leases),
        [owner] => format!("{owner}.*"),
        _ => "celeriac*".to_owned(), // every owner's name starts so
    };
    let visit = |tag: String, _| {
        if let Some(tags) = tag.split_once('.').and_then(|(owner, _)| leases.get_mut(owner)) {
            tags.push(tag);
        }
    };
    scan(client, &glob, visit).await?;
    // Tags sort by session, and then by number.
    let order = |tag: &String| -> (u64, u64) {
        let mut numbers = tag.rsplit('.').map(|number| number.parse().unwrap_or(0));
        let number = numbers.next().unwrap_or(0);
        (numbers.next().unwrap_or(0), number)
    };
    for tags in leases.values_mut() {
        // A scan may return a tag twice.
        tags.sort_unstable_by_key(order);
        tags.dedup();
    }
    Ok(leases)
}

/// Those of these tags that have a lease.
pub(crate) async fn existing(client: &RedisClient, tags: Vec<String>) -> Result<Vec<String>, Error> {
    let (index, mut found) = (client.keys.unacked_index(), Vec::new());
    for batch in tags.chunks(BATCH) {
        let commands: Vec<_> =
            batch.iter().map(|tag| redis::cmd("ZSCORE").arg(&index).arg(tag).clone()).collect();
        let times = try_join_all(commands.iter().map(|command| client.query(command))).await?;
        found.extend(
            batch.iter().zip(times).filter(|(_, time)| *time != Value::Nil).map(|(tag, _)| tag.clone()),
        );
    }
    Ok(found)
}

/// Visits the leases whose tags match a glob, each at least once and with its time. Returns how many calls that took.
pub(crate) async fn scan(
    client: &RedisClient,
    glob: &str,
    mut visit: impl FnMut(String, f64),
) -> Result<u32, Error> {
    let (index, mut cursor, mut calls) = (client.keys.unacked_index(), "0".to_owned(), 0_u32);
    loop {
        let mut scan = Cmd::new();
        scan.arg("ZSCAN").arg(&index).arg(&cursor).arg("MATCH").arg(glob).arg("COUNT").arg(1000);
        let answer = client.query(&scan).await?;
        let (next, found): (String, Vec<(String, f64)>) =
            redis::from_redis_value(answer).map_err(|error| Error::NotAccepted(error.to_string()))?;
        found.into_iter().for_each(|(tag, time)| visit(tag, time));
        calls = calls.saturating_add(1);
        if next == "0" {
            return Ok(calls);
        }
        cursor = next;
    }
}
