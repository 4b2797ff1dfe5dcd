//! Why an operation on one connection has failed.

use std::error::Error as _;
use std::io;

use tokio_postgres::error::SqlState;

#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    /// The server has refused the connection by `pg_hba.conf`.
    #[error("{0}")]
    NotAdmitted(String),
    /// The server is away, or refuses something that an operator can mend.
    #[error("{0}")]
    Unavailable(String),
    /// The data cannot be stored, however often it is sent.
    #[error("{0}")]
    Unfit(String),
    /// What is stored cannot be read.
    #[error("{0}")]
    Invalid(String),
}

impl From<tokio_postgres::Error> for Fault {
    fn from(error: tokio_postgres::Error) -> Self {
        let Some(answer) = error.as_db_error() else {
            let cause = error.source().map(|cause| format!(": {cause}"));
            return Fault::Unavailable(format!("{error}{}", cause.unwrap_or_default()));
        };
        let (code, message) = (answer.code(), answer.message().to_owned());
        if *code == SqlState::INVALID_AUTHORIZATION_SPECIFICATION {
            Fault::NotAdmitted(message)
        } else if matches!(code.code().get(..2), Some("22" | "54")) {
            // Data exceptions and exceeded limits, such as an id that is too long for its column or index.
            Fault::Unfit(message)
        } else {
            Fault::Unavailable(message)
        }
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        Fault::Unavailable(error.to_string())
    }
}
