//! Consuming. A connection that consumes is an *owner*: it has a lease, and the rows that its sessions hold bear its id.
//!
//! One call at a time, a *poll*, settles what has ended in all sessions, claims further messages, and renews the lease.
//!
//! | file | job |
//! |---|---|
//! | `session` | the trait; its calls change the state and wait for the next poll |
//! | `state`, `sources`, `held`, `pace` | what the next poll is and when it is due, without any I/O |
//! | `poll`, `wakeups` | one poll with its answer, and what makes one due early |
//! | `owner` | registers, polls until the connection ends, and leaves |
//! | `lost` | what a later connection does for an owner that has lost its own |
//! | `run`, `ends` | a task's end, which a poll commits |
//! | `runs`, `worker` | which tasks run, across the connections of a worker |

mod ends;
mod held;
mod lost;
mod owner;
mod pace;
mod poll;
mod run;
mod runs;
mod session;
mod sources;
mod state;
mod wakeups;
mod worker;

pub(crate) use self::owner::{Owner, Owners};
pub(crate) use self::session::PostgresSession;
pub(crate) use self::sources::Strategy;
