//! Why an operation on one connection has failed.

use std::error::Error as _;
use std::io;

use tokio_postgres::error::SqlState;

/// "Limit exceeded" (SQLSTATE class 54) usually means that a value is too large. From these source files of the server,
/// it means that transaction ids or multixacts are about to wrap around, or that a table is full. Only the file tells
/// the cases apart, since the code is the same and the text may be translated.
const SERVER_LIMITS: [&str; 4] = ["varsup.c", "multixact.c", "md.c", "bufmgr.c"];
const REFUSALS: [SqlState; 3] =
    [SqlState::INVALID_PASSWORD, SqlState::INVALID_CATALOG_NAME, SqlState::INSUFFICIENT_PRIVILEGE];
/// PgBouncer reports all its errors as protocol violations, so its refusals are recognized by their texts.
const POOLER_REFUSALS: [&str; 3] = ["authentication failed", "no such database", "no such user"];
/// The advice when a pooler rejects a startup option. It does so because the setting would reach its other clients.
const NO_OPTIONS: &str = "set it for the role instead, as by ALTER ROLE ... SET role";

#[derive(Debug, thiserror::Error)]
pub enum Fault {
    /// The server has refused the connection by `pg_hba.conf`.
    #[error("{0}")]
    NotAdmitted(String),
    /// It has refused the password, the database or a right.
    #[error("{0}")]
    Refused(String),
    /// The server is away, or refuses something that an operator can mend.
    #[error("{0}")]
    Unavailable(String),
    /// The handshake of TLS has failed.
    #[error("{0}")]
    Tls(String),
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
        let is_of_pooler = *code == SqlState::PROTOCOL_VIOLATION;
        if *code == SqlState::INVALID_AUTHORIZATION_SPECIFICATION {
            Fault::NotAdmitted(message)
        } else if is_of_pooler && message.starts_with("unsupported startup parameter") {
            Fault::Refused(format!("{message}; {NO_OPTIONS}"))
        } else if REFUSALS.contains(code)
            || (is_of_pooler && POOLER_REFUSALS.iter().any(|text| message.contains(text)))
        {
            Fault::Refused(message)
        } else if is_about_data(code, answer.file()) {
            Fault::Unfit(message)
        } else {
            Fault::Unavailable(message)
        }
    }
}

/// Whether the data is at fault: a data exception (class 22), or an exceeded limit (class 54) such as too long an id.
fn is_about_data(code: &SqlState, file: Option<&str>) -> bool {
    match code.code().get(..2) {
        Some("22") => true,
        Some("54") => !file.is_some_and(|file| SERVER_LIMITS.contains(&file)),
        _ => false,
    }
}

impl From<io::Error> for Fault {
    fn from(error: io::Error) -> Self {
        Fault::Unavailable(error.to_string())
    }
}
