//! The statement that stores all messages of a call.

use celeriac_broker::Error;
use celeriac_broker::transaction::{CallerTransaction, JoinError};
use serde::Serialize;

use super::statement::{ask, no_transaction, to_json};
use crate::row::{MAX_SIZE, Outgoing};
use crate::schema::Schema;

/// Answers with the queues of each message. Outside a transaction, it stores nothing and answers with `null`.
const INSERT: &str = "CASE WHEN pg_current_xact_id_if_assigned() IS NULL THEN 'null' ELSE (
    SELECT coalesce(json_agg(@schema@.send(
        exchange, routing_key, substr($2::bytea, start, envelope), substr($2::bytea, start + envelope, body),
        priority, task_id, stamps, due)), '[]')
    FROM json_to_recordset($1::text::json) AS message (
        exchange text, routing_key text, start integer, envelope integer, body integer,
        priority integer, task_id text, stamps text, due float8)
    ) END";

/// A message without its envelope and its body, for which it has their start and their lengths.
#[derive(Serialize)]
struct Columns<'a> {
    exchange: &'a str,
    routing_key: &'a str,
    start: usize,
    envelope: usize,
    body: usize,
    priority: i32,
    task_id: &'a Option<String>,
    stamps: &'a Option<String>,
    due: Option<f64>,
}

/// A JSON list of [`Columns`], and all envelopes and bodies one after the other.
struct Parameters {
    columns: String,
    bytes: Vec<u8>,
}

impl Parameters {
    fn new(messages: &[Outgoing]) -> Result<Self, Error> {
        let size = messages.iter().map(Outgoing::size).sum();
        if size > MAX_SIZE {
            return Err(Error::TooLarge { size, limit: MAX_SIZE });
        }
        let (mut columns, mut bytes) = (Vec::new(), Vec::with_capacity(size));
        for Outgoing { exchange, routing_key, envelope, body, priority, task_id, stamps, due } in messages {
            columns.push(Columns {
                exchange,
                routing_key,
                start: bytes.len() + 1,
                envelope: envelope.len(),
                body: body.len(),
                priority: *priority,
                task_id,
                stamps,
                due: *due,
            });
            bytes.extend_from_slice(envelope);
            bytes.extend_from_slice(body);
        }
        Ok(Parameters { columns: to_json(&columns)?, bytes })
    }
}

/// Returns the queue of each row.
pub(super) async fn run(
    transaction: &mut dyn CallerTransaction,
    schema: &Schema,
    messages: &[Outgoing],
) -> Result<Vec<String>, JoinError> {
    let Parameters { columns, bytes } = Parameters::new(messages)?;
    let targets: Option<Vec<Option<Vec<String>>>> =
        ask(transaction, &schema.apply(INSERT), &columns, &bytes).await?;
    let targets: Option<Vec<_>> = targets.ok_or_else(no_transaction)?.into_iter().collect();
    // Other messages of the call may be stored, so the caller has to roll back.
    let deleted = || JoinError::Statement("an exchange was deleted while it ran".into());
    Ok(targets.ok_or_else(deleted)?.concat())
}
