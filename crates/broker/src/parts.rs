//! What only some brokers can do. Each such *part* is a trait without defaults.
//!
//! A session or a connection that has a part offers it, as by [`Session::credit`](crate::Session::credit). Each method
//! that returns a `Result` fails with [`Error::Lost`](crate::Error::Lost) once the connection is lost.

mod of_connections;
mod of_sessions;
mod records;

pub use of_connections::{
    Amqp, Countdowns, Labels, Marks, NO_LABELS, NO_NOTES, Notes, TaskRows, label_exchange,
};
pub use of_sessions::{AskUnsettled, Credit, HeldRow, Leases, Polling, Unsettled};
pub use records::{FailedRecord, Retried, TaskRecord, TaskRecords};
