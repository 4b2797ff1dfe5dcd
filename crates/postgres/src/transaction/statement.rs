//! The one form of all statements in a caller's transaction, which keeps the adapter of a driver short.

use celeriac_broker::transaction::{CallerTransaction, JoinError};
use celeriac_postgres_client::ON_PRIMARY;
use serde::de::DeserializeOwned;

/// A driver that lets the server find the parameters needs both in each statement.
const FORM: &str = "::text AS answer WHERE $1::text IS NOT NULL AND $2::bytea IS NOT NULL";

/// Evaluates an expression that gives JSON, in which `$1` is the text and `$2` the bytes.
pub(crate) async fn ask<T: DeserializeOwned>(
    transaction: &mut dyn CallerTransaction,
    expression: &str,
    text: &str,
    bytes: &[u8],
) -> Result<T, JoinError> {
    let sql = format!("{ON_PRIMARY}SELECT ({expression}){FORM}");
    let answer = transaction.query(&sql, text, bytes).await.map_err(JoinError::Statement)?;
    serde_json::from_str(&answer).map_err(|error| JoinError::Statement(error.into()))
}

/// The error for a connection that commits each statement.
pub(super) fn no_transaction() -> JoinError {
    JoinError::Unsuitable("the connection has no open transaction".to_owned())
}
