//! Makes sure that the function `send` drops neither a message nor its priority.
//!
//! Exchanges, bindings and queues are declared on the broker's connection. Under `REPEATABLE READ` or `SERIALIZABLE`, the
//! caller's snapshot may be older than they are. `python/celeriac/postgres/transactions/snapshot.py` does the same.

use std::collections::BTreeSet;
use std::collections::hash_map::{Entry, HashMap};

use celeriac_broker::Error;
use celeriac_broker::transaction::{CallerTransaction, JoinError};
use tokio_postgres::types::Type;

use super::statement::{ask, to_json};
use crate::link::{Link, column};
use crate::row::Outgoing;
use crate::schema::Schema;

const ROUTE: &str = "SELECT @schema@.route($1, $2), \
                     EXISTS (SELECT FROM @schema@.exchange WHERE name = $1 AND kind = 'fanout')";
const WITH_PRIORITIES: &str =
    "SELECT min(name) FROM @schema@.queue WHERE name = ANY ($1) AND max_priority > 0";

/// A copy of each message for each of its queues, by the bindings that the broker's own connection sees.
pub(super) async fn routed(link: &Link, messages: Vec<Outgoing>) -> Result<Vec<Outgoing>, Error> {
    let (mut routes, mut copies) = (HashMap::new(), Vec::new());
    for message in messages {
        if message.exchange.is_empty() {
            copies.push(message);
            continue;
        }
        let (queues, is_broadcast) =
            match routes.entry((message.exchange.clone(), message.routing_key.clone())) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(route(link, &message).await?),
            };
        let due = message.due.filter(|_| !*is_broadcast);
        copies.extend(queues.iter().map(|queue| Outgoing {
            exchange: String::new(),
            routing_key: queue.clone(),
            due,
            ..message.clone()
        }));
    }
    Ok(copies)
}

/// Fails if the transaction does not see a queue in which one of these [`routed`] messages has a priority.
pub(super) async fn ensure_priorities(
    link: &Link,
    transaction: &mut dyn CallerTransaction,
    messages: &[Outgoing],
) -> Result<(), JoinError> {
    let queues = messages.iter().filter(|one| one.priority > 0).map(|one| &*one.routing_key).collect();
    let unseen = unseen(transaction, &link.target.schema, "queue", queues).await?;
    if unseen.is_empty() {
        return Ok(());
    }
    // A task also waits for a queue that nobody has declared.
    let queue: Option<String> = link.value(WITH_PRIORITIES, &[(&unseen, Type::TEXT_ARRAY)]).await?;
    queue.map_or(Ok(()), |queue| Err(JoinError::OldSnapshot(queue)))
}

/// Fails if a message has an exchange that does not exist.
pub(super) async fn ensure_exchanges(
    schema: &Schema,
    transaction: &mut dyn CallerTransaction,
    messages: &[Outgoing],
) -> Result<(), JoinError> {
    let exchanges = messages.iter().map(|one| &*one.exchange).filter(|name| !name.is_empty()).collect();
    let unseen = unseen(transaction, schema, "exchange", exchanges).await?;
    unseen.first().map_or(Ok(()), |name| Err(no_exchange(name).into()))
}

/// The queues of a message, and whether it is a broadcast.
async fn route(link: &Link, message: &Outgoing) -> Result<(Vec<String>, bool), Error> {
    let row = link.row(ROUTE, &[(&message.exchange, Type::TEXT), (&message.routing_key, Type::TEXT)]).await?;
    let queues: Option<Vec<String>> = column(&row, 0)?;
    Ok((queues.ok_or_else(|| no_exchange(&message.exchange))?, column(&row, 1)?))
}

/// Those of these names that the transaction does not see in a table.
async fn unseen(
    transaction: &mut dyn CallerTransaction,
    schema: &Schema,
    table: &str,
    names: BTreeSet<&str>,
) -> Result<Vec<String>, JoinError> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let sql = format!(
        "SELECT coalesce(json_agg(wanted), '[]') FROM json_array_elements_text($1::text::json) AS wanted \
         WHERE NOT EXISTS (SELECT FROM @schema@.{table} WHERE name = wanted)"
    );
    ask(transaction, &schema.apply(&sql), &to_json(&names)?, &[]).await
}

fn no_exchange(name: &str) -> Error {
    Error::NotFound(format!("exchange {name}"))
}
