//! The AMQP 0-9-1 transport of celeriac, for RabbitMQ.
//!
//! | file | purpose |
//! |---|---|
//! | `transport` | reads the URL and connects |
//! | `connection` | one connection: declares queues, purges them, opens sessions |
//! | `publish` | publishes with confirms, and decides which channel a message uses |
//! | `session` | one channel that consumes, with one or more consumers for each queue |
//! | `ledger` | a table that one connection holds at a time, as a log in a queue |
//! | `link` | the deadline of each request |
//! | `client`, `wire` | the protocol: connections and channels, and their bytes |
//! | `io` | the thread that serves all connections of the process |
//!
//! The thread answers heartbeats while tasks block other threads, and a delivery stays on it until it is
//! complete. A program that runs its tasks on other threads can call [`serve_here`] to save that thread.
//!
//! A connection has these channels:
//! - one that publishes, opened when it is first needed; messages that the broker may refuse use channels of
//!   their own;
//! - one for each session and each ledger;
//! - one for declarations and other single operations, which is kept for the next one.
//!
//! This crate is internal, and any release may change it. Programs use the crate `celeriac`.

#![warn(unreachable_pub)]

mod client;
mod connection;
mod declared_queues;
mod description;
mod io;
mod ledger;
mod link;
mod password;
mod probe;
mod publish;
mod session;
#[cfg(feature = "tls")]
mod tls;
mod transport;
mod wire;

pub use client::fuzz_frames;
pub use description::DESCRIPTION;
pub use io::{STACK, serve_here};
pub use transport::AmqpTransport;
