//! Limits for a whole cluster: concurrency, rates and unique tasks. `docs/guides/limits.md` is the guide.
//!
//! A worker moves each limited task from its queue to the store. Workers with a free slot take from there what may start.
//!
//! ```text
//!  broker ─▶ worker ── offer ──▶ lane "concurrency:crm:1" ─┐
//!                                lane "concurrency:crm:2" ─┼─ take, with a permit ─▶ any worker
//!                                lane "rate:mail"         ─┘
//! ```
//!
//! | term | meaning |
//! |---|---|
//! | entry | A stored message. It stays until its task has ended. |
//! | lane | The entries of a concurrency key, else of a rate key, else of a source. Only its front may start. |
//! | front | The first entry of a lane. While that waits for its rate or has no worker, the first that can start *passes* it. |
//! | lock | Says which task has a unique key. While that task runs, other entries of the key wait in their own lane. |
//! | source | A queue and the name of a task. Its *rule* is its concurrency limit and its interval between starts. |
//! | permit | The right to run an entry. Lanes whose fronts may start get permits in turn. |
//! | lease | How long a silent worker keeps its permits. Its entries then return to their places. |
//!
//! All changes are one atomic step, the [`Exchange`], which may be repeated if its reply is lost.
//!
//! | fault | why no task is lost and no limit is exceeded |
//! |---|---|
//! | A worker dies before it acknowledges what it has stored. | The store recognizes the redelivery by the message's random id. A message without one runs twice. |
//! | The same, with the broker in the store's database. | One transaction stores the message and deletes its row. |
//! | A late task ends after its permit, with broker, results and store in one schema. | Its end commits only while it has the permit, and deletes the message. |
//! | A reply is lost. | The next exchange lists all permits of the worker. The store takes back the others. |
//! | A request arrives late. | It has a lower number than the last one, and is ignored. |
//! | The store is away, or its clock is set. | Leases age by at most [`MAX_STEP`] between two exchanges. |
//! | The store loses its last changes, or a frozen worker wakes. | The worker's list restores its permits. After a reconnect, workers take nothing for a second. |
//! | A replica takes over. | No reply counts before all replicas have its changes. PostgreSQL waits for its synchronous ones. |
//! | Redis is full. | It refuses offers only, so its tasks still run. |
//!
//! Data written by celeriac 0.3 lacks the newer indexes and fields, so stores check these against the entries.
//!
//! | module | job |
//! |---|---|
//! | `broker` | tells which entries came from a client's own broker |
//! | `keys` | reads the options of a task, and makes the keys of a call |
//! | `exchange`, `listing` | what workers and operators ask a store |
//! | `store` | Redis, PostgreSQL and SQLite, which pass the same tests; `TestApp` has SQLite in memory |
//!
//! This crate is internal, and any release may change it. Programs use the crate `celeriac`.

#![warn(unreachable_pub)]

mod broker;
mod exchange;
mod keys;
mod listing;
mod store;

pub use self::broker::Broker;
pub use self::exchange::{
    Backlog, Exchange, Hold, HoldState, LEASE, MAX_STEP, Offer, Origin, RETRY_GAP, Reply, Rule, Source,
    Taken, Verdict, Want,
};
pub use self::keys::{Keys, Limits, OBJECT, Options, Parameter, Parameters, SCOPE};
pub use self::listing::{Entry, Lane, Listing, Lock, Query};
#[cfg(feature = "postgres")]
pub use self::store::PostgresTarget;
pub use self::store::{Client, Error, Store, is_off};

/// The header of an expired message that an operator has cancelled. Its chain ends, and its errbacks are called.
pub const CANCELLED: &str = "celeriac_cancelled";
