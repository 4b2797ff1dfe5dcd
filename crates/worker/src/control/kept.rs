//! Revokes and pauses of queues that the broker keeps (`celeriac_keep_revokes`).
//!
//! The broker has them in two parts. The *backlog* has recent requests as they were sent, with their signatures. Now and then a
//! worker *folds* it into a *snapshot*, a row of a ledger. A starting worker reads both. No worker holds the ledger for good,
//! so an idle cluster sends nothing.
//!
//! | file | job |
//! |---|---|
//! | `record` | what a series of requests has revoked and paused |
//! | `snapshot` | the row of the ledger, and requests as text |
//! | `notes` | the backlog on Redis, PostgreSQL and SQLite, which senders and workers write, and anybody can read |
//! | `inbox` | the backlog on RabbitMQ: a queue that gets all commands, and that one worker reads for the others |
//! | `keeper` | what the mailbox has heard, and the worker has yet to store |
//! | `step` | reads before the first task, and stores afterwards |
//! | `sender` | what a client does for a revoke that no worker may hear |

mod inbox;
mod keeper;
mod notes;
mod record;
mod sender;
mod snapshot;
mod step;

pub use self::inbox::topology as kept_revokes_topology;
pub(crate) use self::keeper::Keeper;
pub use self::sender::{keep_revoke, revoke_note};
pub(crate) use self::step::{KeepRevokes, ReadAhead};
