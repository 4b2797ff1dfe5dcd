//! PostgreSQL as the broker of celeriac.
//!
//! The broker is a schema of tables and procedures (`python/celeriac/postgres/sql`), which the kombu transport beside it uses
//! too. Routing, leases and cleaning happen there. This crate decides when to call what.
//!
//! ```text
//!  connection ── outbox, ledgers, declarations ──▶ link for requests ──┐
//!      │                                                               ├──▶ the schema
//!  consume: sessions ◀──▶ one poll at a time ────▶ link for polls ─────┘
//! ```
//!
//! | file | job |
//! |---|---|
//! | `transport`, `description` | the URL and the app's settings |
//! | `server`, `link` | the two connections to the server that all of a transport shares |
//! | `connection`, `life`, `topology`, `ledger` | the calls of a connection |
//! | `row`, `outbox` | messages as the schema takes and gives them, and sending them together |
//! | `transaction` | sending in a caller's transaction, and waking workers after its commit |
//! | `outcomes` | how the transactions of a program's tests have ended |
//! | `consume` | sessions, and the owner of what they hold |
//! | `records` | the view `task`, and the failed tasks that rows keep |
//! | `admin` | what the commands `postgres migrate` and `check` ask |
//!
//! `README.md` has the design of the schema.
//!
//! This crate is internal, and any release may change it. Programs use the crate `celeriac`.

#![warn(unreachable_pub)]

pub mod admin;
mod connection;
mod consume;
mod description;
mod ledger;
mod life;
mod link;
mod outbox;
mod outcomes;
mod records;
mod row;
mod server;
mod topology;
mod transaction;
mod transport;

pub use description::DESCRIPTION;
pub use outcomes::Outcomes;
pub use server::serve_here;
pub use transaction::{examine_transaction, revoke_write};
pub use transport::PostgresTransport;
