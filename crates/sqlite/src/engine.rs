//! The database thread of a connection, and the handle by which all others use it.
//!
//! ```text
//!  collect what waits ─▶ BEGIN IMMEDIATE ─▶ each job ─▶ fetch messages for sessions with free places ─▶ COMMIT
//!    ─▶ apply the effects in memory, deliver ─▶ answer the callers ─▶ start again, or sleep
//! ```
//!
//! If a transaction fails, it is rolled back and each of its jobs runs again in a transaction of its own. A
//! job that cannot succeed therefore does not affect the others.

mod database_thread;
mod handle;
mod job;

pub(crate) use self::handle::DatabaseHandle;
