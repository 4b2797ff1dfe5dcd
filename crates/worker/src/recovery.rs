//! Ends or recovers the tasks of workers that have died. `docs/internals/recovery.md` has the states and the failures.
//!
//! ```text
//!  any worker                          the app's log                      the judge: one of the workers
//!  reporter ── records, heartbeats ──▶ (a queue) ───────────────────────▶ reader ──▶ judge ──▶ verdict
//!  asker ───── "may I start this?" ──▶                                      │
//!    ▲                                                                      │
//!    └───────────────────────────── answer ─────────────────────────────────┘
//! ```
//!
//! | file | job |
//! |---|---|
//! | `entry` | what is written to the log |
//! | `log` | the queue, and this worker's access to it |
//! | `records` | which of this worker's tasks the log knows |
//! | `reporter` | writes them to the log |
//! | `asker` | asks about a redelivered task, for `consume/gate.rs` |
//! | `reader` | takes the role of the judge when the log has none |
//! | `judge` | decides, without I/O |
//! | `verdict` | fails a task |
//! | `presence` | shows for certain that a worker of this machine has ended |

mod asker;
mod entry;
mod judge;
mod log;
mod presence;
mod reader;
mod records;
mod reporter;
mod settings;
mod verdict;

pub(crate) use self::asker::Asker;
pub(crate) use self::entry::Answer;
pub(crate) use self::log::RecoveryLog;
pub(crate) use self::reader::judge_when_needed;
pub(crate) use self::reporter::report_during;
pub use self::settings::RecoverySettings;
pub(crate) use self::verdict::fail_lost;
