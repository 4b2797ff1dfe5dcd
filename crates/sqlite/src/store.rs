//! The SQL.
//!
//! Everything here runs inside a [`Transaction`] and changes only the file. Changes in memory that follow
//! from it are collected as [`Effect`]s, which the database thread applies after the commit.
//!
//! | file | content |
//! |---|---|
//! | `declare` | queues, exchanges and bindings |
//! | `publish` | routes a message, and stores it in queues |
//! | `consume` | subscriptions, the length of queues, deleting them |
//! | `sources` | finds the subscribed queues that have messages |
//! | `fetch` | leases messages to sessions with free places |
//! | `countdowns` | lets tasks pass a backlog of countdowns |
//! | `settle` | acknowledges, requeues and dead-letters leased messages |
//! | `expire` | messages and queues that expire |
//! | `ledger` | the leases and rows of ledgers |
//! | `owners` | registers this connection, and takes back what dead processes held |

mod consume;
mod countdowns;
mod declare;
mod effect;
mod expire;
mod fetch;
mod ledger;
mod owners;
mod publish;
mod settle;
mod sources;
mod transaction;

pub(crate) use self::effect::Effect;
pub(crate) use self::publish::EncodedMessage;
pub(crate) use self::transaction::{Transaction, now};
