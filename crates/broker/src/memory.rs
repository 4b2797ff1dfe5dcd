//! A broker inside this process: for unit tests, and for programs whose client and worker are one.
//!
//! Queues and messages end with the process. Otherwise it behaves like RabbitMQ: exchanges, priorities,
//! expiry, dead letters, prefetch limits and redelivery. It uses tokio's clock, so a test that pauses the
//! clock controls expiry.
//!
//! | file | content |
//! |---|---|
//! | `transport` | the public type |
//! | `connection` | the traits [`Connection`](crate::Connection) and [`Session`](crate::Session), which lock the broker for each call |
//! | `broker` | the lock, and the task that deletes what has expired |
//! | `state` | the state behind the lock, and what ends with a connection |
//! | `declare`, `publish`, `consume`, `expire` | the operations on that state |
//! | `queue_state`, `session_state` | one queue with its messages; one session with its unsettled deliveries |

mod broker;
mod connection;
mod consume;
mod declare;
mod expire;
mod ledger;
mod publish;
mod queue_state;
mod session_state;
mod state;
#[cfg(test)]
mod tests;
mod transport;

pub use self::transport::{DESCRIPTION, MemoryTransport};
