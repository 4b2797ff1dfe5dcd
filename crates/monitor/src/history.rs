//! What has happened, in an SQLite file. `crates/monitor/README.md` explains the tables.
//!
//! | file | purpose |
//! |---|---|
//! | `state`, `task` | one task, and how events change it; no I/O |
//! | `filter` | the language of the filter field |
//! | `file`, `schema` | opens the file, and runs reads and writes on threads |
//! | `tasks` | reads tasks |
//! | `writer` | changes and deletes tasks |
//! | `timeline` | totals per minute, gaps, changes of the cluster, paused queues |

mod file;
mod filter;
mod schema;
mod state;
mod task;
pub mod tasks;
#[cfg(test)]
mod tests;
pub mod timeline;
mod writer;

pub use self::file::History;
pub use self::filter::{Filter, Term, quoted};
pub use self::state::State;
pub use self::task::{Attempt, ONLY_QUEUE, Step, Task};
pub use self::writer::{Limits, Writer};
