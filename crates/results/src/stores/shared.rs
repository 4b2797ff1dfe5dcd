//! What several stores on servers have in common.
//!
//! | file | job |
//! |---|---|
//! | `batcher` | combines concurrent reads, or writes, into one command |
//! | `groups` | the results that belong to a saved group |
//! | `pool` | gives each operation a connection to PostgreSQL, and a time limit |
//! | `poll_task` | keeps the task running that polls PostgreSQL for the callers that wait |

pub(super) mod batcher;
pub(super) mod groups;
#[cfg(feature = "postgres")]
pub(super) mod poll_task;
#[cfg(feature = "postgres")]
pub(super) mod pool;
