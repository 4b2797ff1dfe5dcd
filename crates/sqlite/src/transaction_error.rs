//! The two ways in which an operation in a transaction fails.

use celeriac_broker::Error;

#[derive(Debug)]
pub(crate) enum TransactionError {
    /// The operation was refused. The rest of the transaction can be committed.
    Refused(Error),
    /// The database failed. The transaction has to be rolled back.
    Database(rusqlite::Error),
}

impl From<Error> for TransactionError {
    fn from(error: Error) -> Self {
        TransactionError::Refused(error)
    }
}

impl From<rusqlite::Error> for TransactionError {
    fn from(error: rusqlite::Error) -> Self {
        TransactionError::Database(error)
    }
}

pub(crate) fn storage(error: &rusqlite::Error) -> Error {
    Error::Storage(error.to_string())
}

/// Whether another connection has locked the file, so that trying again will help.
pub(crate) fn is_busy(error: &rusqlite::Error) -> bool {
    use rusqlite::ErrorCode::{DatabaseBusy, DatabaseLocked};
    matches!(error.sqlite_error_code(), Some(DatabaseBusy | DatabaseLocked))
}
