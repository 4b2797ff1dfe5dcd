//! What has happened, in an SQLite file. `history/schema.rs` has the tables.
//!
//! | file | purpose |
//! |---|---|
//! | `state`, `attempt`, `task`, `apply` | one task, and how events change it; no I/O |
//! | `filter` | the language of the filter field |
//! | `file`, `schema` | opens the file, and runs reads and writes on threads |
//! | `tasks`, `unfinished` | read tasks |
//! | `runs`, `trouble` | how each run has ended, and on which worker |
//! | `writer` | changes and deletes tasks |
//! | `timeline` | totals per minute, gaps, changes of the cluster, paused queues |
//! | `timing`, `histogram` | counts and durations by name and queue |
//! | `backlog` | the depths of queues |
//! | `workers` | the software and the queues of workers |

mod apply;
mod attempt;
pub mod backlog;
mod file;
mod filter;
pub mod histogram;
pub mod runs;
mod schema;
mod state;
mod task;
pub mod tasks;
#[cfg(test)]
mod tests;
pub mod timeline;
pub mod timing;
mod trouble;
pub mod unfinished;
pub mod workers;
mod writer;

pub use self::attempt::Attempt;
pub use self::file::History;
pub use self::filter::{Filter, Term, quoted};
pub use self::schema::open_to_read;
pub use self::state::State;
pub use self::task::{ONLY_QUEUE, SOFTWARE, Step, Task, Unkept};
pub use self::trouble::Trouble;
pub use self::writer::{Gone, Limits, Writer};
