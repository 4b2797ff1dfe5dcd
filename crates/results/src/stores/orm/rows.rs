//! Reads and writes rows by their key. Columns that a table lacks are left out.

use std::time::{Duration, SystemTime};

use celeriac_postgres_client::Fault;
use celeriac_protocol::time;
use tokio_postgres::types::{FromSql, ToSql, Type};
use tokio_postgres::{Client, Row};

use super::tables::Table;

/// The condition for a final state.
pub(super) const READY: &str = "stored.status IN ('SUCCESS', 'FAILURE', 'REVOKED')";

/// The new content of a column.
pub(super) enum Cell {
    Text(Option<String>),
    Bytes(Option<Vec<u8>>),
    Integer(Option<i32>),
    /// The server's time.
    Now,
    /// The server's time, in a new row only.
    Created,
    Null,
}

pub(super) type Cells = Vec<(&'static str, Cell)>;

impl Cell {
    /// A text that only people read, such as a name or a traceback. It must never make the write fail, so it is cut to
    /// the length of its column, and NUL, which PostgreSQL refuses, becomes U+FFFD.
    pub(super) fn label(text: Option<&str>, max_length: usize) -> Self {
        let printable = |character| if character == '\0' { char::REPLACEMENT_CHARACTER } else { character };
        Cell::Text(text.map(|text| text.chars().take(max_length).map(printable).collect()))
    }
}

/// Inserts a row, or replaces the existing one if that meets `condition`: SQL in which the old row is called `stored`.
pub(super) async fn upsert(
    client: &Client,
    table: &Table,
    id: &str,
    cells: &Cells,
    condition: &str,
) -> Result<(), Fault> {
    let Table { name, key, .. } = table;
    let sequence = table.sequence.as_ref().map(ToString::to_string);
    let mut parameters: Vec<(&(dyn ToSql + Sync), Type)> = vec![(&id, Type::TEXT)];
    let (mut columns, mut values, mut changes) = (vec![*key], vec!["$1".to_owned()], Vec::new());
    // In Celery's tables, the numeric primary key `id` has no default, and comes from a sequence.
    if let Some(sequence) = &sequence {
        parameters.push((sequence, Type::TEXT));
        columns.push("id");
        values.push("nextval($2::regclass)".to_owned());
    }
    for (column, cell) in cells.iter().filter(|(column, _)| table.has(column)) {
        let mut bind = |value, kind| {
            parameters.push((value, kind));
            format!("${}", parameters.len())
        };
        columns.push(column);
        let value = match cell {
            Cell::Text(text) => bind(text, Type::TEXT),
            Cell::Bytes(bytes) => bind(bytes, Type::BYTEA),
            Cell::Integer(number) => bind(number, Type::INT4),
            Cell::Now | Cell::Created => "now()".to_owned(),
            Cell::Null => "NULL".to_owned(),
        };
        if !matches!(cell, Cell::Created) {
            changes.push(format!("{column} = {value}"));
        }
        values.push(value);
    }
    let (columns, values, changes) = (columns.join(", "), values.join(", "), changes.join(", "));
    // `INSERT ... ON CONFLICT` alone would use up one of the 32-bit primary keys even for an existing row. So this
    // updates first, and inserts only if no row exists. `ON CONFLICT` covers a concurrent insert.
    let statement = format!(
        "WITH replaced AS (UPDATE {name} AS stored SET {changes} WHERE {key} = $1 AND ({condition}) RETURNING 1)
         INSERT INTO {name} AS stored ({columns}) SELECT {values} WHERE NOT EXISTS (SELECT FROM replaced)
             AND NOT EXISTS (SELECT FROM {name} AS stored WHERE {key} = $1 AND ({condition}) IS NOT TRUE)
         ON CONFLICT ({key}) DO UPDATE SET {changes} WHERE {condition}"
    );
    client.execute_typed(&statement, &parameters).await?;
    Ok(())
}

/// The rows of these ids that meet `condition`. The first column is the id, and `date_done` is always read.
pub(super) async fn select(
    client: &Client,
    table: &Table,
    ids: &[&str],
    columns: &[&str],
    condition: &str,
) -> Result<Vec<Row>, Fault> {
    let Table { name, key, .. } = table;
    let columns = columns.iter().filter(|column| table.has(column));
    let columns: String = columns.map(|column| format!(", {column}")).collect();
    // Celery's `date_done` has no time zone. The server wrote it in the session's zone, and the cast reverses that.
    let query = format!(
        "SELECT {key}, date_done::timestamptz{columns} FROM {name} AS stored
         WHERE {key} = ANY($1) AND {condition}"
    );
    // PostgreSQL refuses NUL in text, so no row has such an id, and it would fail the query for all other ids.
    let ids: Vec<_> = ids.iter().copied().filter(|id| !id.contains('\0')).collect();
    Ok(client.query_typed(&query, &[(&ids, Type::TEXT_ARRAY)]).await?)
}

pub(super) async fn delete(client: &Client, table: &Table, id: &str) -> Result<(), Fault> {
    let statement = format!("DELETE FROM {} WHERE {} = $1", table.name, table.key);
    client.execute_typed(&statement, &[(&id, Type::TEXT)]).await?;
    Ok(())
}

/// The condition for a row that is older than `expires`.
pub(super) fn expired(expires: Option<Duration>) -> String {
    expires.map_or("false".to_owned(), |expires| format!("stored.date_done < now() - {}", interval(expires)))
}

/// A duration in SQL. At most 1,000 years, so that the result of a subtraction is a valid time.
pub(super) fn interval(duration: Duration) -> String {
    format!("interval '{:.3} seconds'", duration.as_secs_f64().min(1000.0 * 365.0 * 86_400.0))
}

/// The content of a column; `None` also if the table lacks it.
pub(super) fn column<'a, T: FromSql<'a>>(row: &'a Row, name: &str) -> Result<Option<T>, String> {
    let Some(index) = row.columns().iter().position(|column| column.name() == name) else { return Ok(None) };
    row.try_get(index).map_err(|error| format!("{name}: {}", Fault::from(error)))
}

/// `date_done` in ISO 8601.
pub(super) fn date_done(row: &Row) -> Option<String> {
    let done: SystemTime = column(row, "date_done").ok()??;
    let micros = done.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_micros();
    chrono::DateTime::from_timestamp_micros(micros.try_into().ok()?).map(time::iso)
}
