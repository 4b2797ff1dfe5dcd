//! The embedded broker of celeriac: one SQLite file, no server.
//!
//! Queues and messages are in kombu's SQLAlchemy tables, so that a Python program can use them with
//! `sqla+sqlite:///file`. Exchanges, bindings, priorities, expiry and leases are in tables of celeriac
//! (`schema`). One added column has the ETA of countdowns.
//!
//! ```text
//!  callers ── closures ──▶ engine: one thread for each connection ── transactions ──▶ file
//!     ▲                      │   ▲
//!     └───── deliveries ─────┘   └── wake: new closures, or the file was changed by another process
//! ```
//!
//! | file | purpose |
//! |---|---|
//! | `transport`, `connection` | the traits of `celeriac-broker`; each call becomes a closure for the database thread |
//! | `engine` | the database thread, which runs all waiting closures in one transaction |
//! | `store` | the SQL |
//! | `session_state` | what each session consumes and holds |
//! | `owner` | how other processes notice that this one has died |
//! | `wake` | how the database thread sleeps |
//!
//! # Leases
//!
//! A connection leases the messages that its sessions hold. It also holds a lock on a file beside the
//! database, which the operating system releases when the process ends. Every other connection with sessions
//! checks these locks once a second, and requeues the messages of an owner whose lock is gone. So the
//! messages of a killed worker are delivered again after about a second, and those of a slow worker never
//! are.
//!
//! # Durability
//!
//! Committed messages survive the end of every process. Persistent ones also survive a power failure, which never
//! damages the file; see `database_file`. The file must be on a local disk, as SQLite's write-ahead log requires.
//!
//! This crate is internal, and any release may change it. Programs use the crate `celeriac`.

#![warn(unreachable_pub)]

mod candidate;
mod connection;
mod database_file;
mod description;
mod engine;
mod lease;
mod owner;
mod raw_message;
mod schema;
mod session_state;
mod store;
mod transaction_error;
mod transport;
mod wake;

pub use description::DESCRIPTION;
pub use transport::SqliteTransport;
