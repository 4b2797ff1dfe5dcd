//! Makes sure that a transaction sees the exchanges, bindings and queues of its messages.
//!
//! They are declared on the broker's connection, so an older snapshot lacks them. The function `send` would then drop a
//! message, or its priority.

use std::collections::BTreeSet;

use celeriac_broker::Error;
use celeriac_broker::transaction::{CallerTransaction, JoinError};
use serde::Serialize;
use tokio_postgres::types::Type;

use super::statement::{ask, from_json, to_json};
use crate::link::Link;
use crate::row::Outgoing;

/// The [`Targets`] of each route in `$1`.
const TARGETS: &str = "SELECT json_agg((
        SELECT coalesce(json_agg(json_build_array(
            target, (SELECT least(max_priority, priority) FROM @schema@.queue WHERE name = target)) ORDER BY target), '[]')
        FROM unnest(CASE exchange WHEN '' THEN ARRAY[routing_key] ELSE @schema@.route(exchange, routing_key) END) AS target
        HAVING exchange = '' OR EXISTS (SELECT FROM @schema@.exchange AS known WHERE known.name = route.exchange)
    ) ORDER BY place)
    FROM ROWS FROM (json_to_recordset($1::text::json) AS (exchange text, routing_key text, priority integer))
        WITH ORDINALITY AS route (exchange, routing_key, priority, place)";

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Route<'a> {
    exchange: &'a str,
    routing_key: &'a str,
    priority: i32,
}

/// The queues of a route, unless its exchange is missing. Each has the message's priority there, unless it is missing itself.
type Targets = Option<Vec<(String, Option<i32>)>>;

pub(super) async fn ensure_visible(
    link: &Link,
    transaction: &mut dyn CallerTransaction,
    messages: &[Outgoing],
    keeps_snapshot: bool,
) -> Result<(), JoinError> {
    let routes = routes(messages, keeps_snapshot);
    if routes.is_empty() {
        return Ok(());
    }
    let json = to_json(&routes)?;
    let seen: Vec<Targets> = ask(transaction, &link.target.schema.apply(TARGETS), &json, &[]).await?;
    if keeps_snapshot && routes.iter().zip(&seen).any(may_be_outdated) {
        let current: String =
            link.value(&format!("SELECT ({TARGETS})::text"), &[(&json, Type::TEXT)]).await?;
        let current: Vec<Targets> =
            from_json(&current).ok_or_else(|| Error::Lost("the schema's answer is invalid".to_owned()))?;
        let mut all = routes.iter().zip(seen.iter().zip(&current));
        if let Some((route, _)) = all.find(|(_, (seen, current))| effect(seen) != effect(current)) {
            return Err(JoinError::OldSnapshot(match route.exchange {
                "" => format!("the queue {}", route.routing_key),
                exchange => format!("the exchange {exchange} with its queues"),
            }));
        }
    }
    match routes.iter().zip(&seen).find(|(_, targets)| targets.is_none()) {
        Some((route, _)) => Err(Error::NotFound(format!("exchange {}", route.exchange)).into()),
        None => Ok(()),
    }
}

/// Those that depend on a declaration. A task without an exchange waits even for a queue that does not exist.
fn routes(messages: &[Outgoing], keeps_snapshot: bool) -> BTreeSet<Route<'_>> {
    (messages.iter())
        .filter(|one| !one.exchange.is_empty() || (keeps_snapshot && one.priority > 0))
        .map(|one| Route { exchange: &one.exchange, routing_key: &one.routing_key, priority: one.priority })
        .collect()
}

fn may_be_outdated((route, seen): (&Route<'_>, &Targets)) -> bool {
    !route.exchange.is_empty() || seen.iter().flatten().any(|(_, priority)| priority.is_none())
}

/// The rows that `send` makes.
fn effect(targets: &Targets) -> Option<Vec<(&str, i32)>> {
    Some(targets.as_ref()?.iter().map(|(queue, priority)| (&**queue, priority.unwrap_or(0))).collect())
}
