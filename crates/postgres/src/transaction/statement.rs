//! The one form of all statements in a caller's transaction, which keeps the adapter of a driver short.

use celeriac_broker::Error;
use celeriac_broker::transaction::{CallerTransaction, JoinError};
use celeriac_protocol::{codec, from_value, to_value};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::row;

/// A driver that lets the server find the parameters needs both in each statement.
const FORM: &str = "::text AS answer WHERE $1::text IS NOT NULL AND $2::bytea IS NOT NULL";

/// Evaluates an expression of the type `json`, in which `$1` is the text and `$2` the bytes.
pub(super) async fn ask<T: DeserializeOwned>(
    transaction: &mut dyn CallerTransaction,
    expression: &str,
    text: &str,
    bytes: &[u8],
) -> Result<T, JoinError> {
    let sql = format!("SELECT ({expression}){FORM}");
    let answer = transaction.query(&sql, text, bytes).await.map_err(JoinError::Statement)?;
    let value = codec::carry_json(answer.as_bytes()).ok().and_then(|value| from_value(value).ok());
    value.ok_or_else(|| JoinError::Statement("its answer is invalid".into()))
}

pub(super) fn to_json(value: &impl Serialize) -> Result<String, Error> {
    let json = to_value(value).ok().as_ref().and_then(row::json);
    json.ok_or_else(|| Error::NotAccepted("its columns cannot be written as JSON".to_owned()))
}

/// The error for a connection that commits each statement.
pub(super) fn no_transaction() -> JoinError {
    JoinError::Unsuitable("the connection has no open transaction".to_owned())
}
