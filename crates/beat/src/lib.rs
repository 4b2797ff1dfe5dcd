//! The scheduler: any number of instances send an app's periodic tasks, and each run is sent once.
//!
//! Instances with the same entries elect a leader. The leaders of different versions of an app's schedule take turns at
//! one [ledger](celeriac_broker::ledger), which has the last run of every entry. A run is claimed by changing its row,
//! together with publishing its message. `crates/beat/README.md` has the design.
//!
//! Most programs need only `celeriac::Beat`.
//!
//! | term | meaning |
//! |---|---|
//! | instance | one process that runs a scheduler |
//! | entry, run | a periodic task, and one time at which it is due |
//! | version | the instances that have identical entries; during a deploy, an app has two |
//! | form | one version's definition of an entry |
//! | ledger | a small table in the broker that one process holds at a time |
//!
//! | file | purpose | I/O |
//! |---|---|---|
//! | `cron`, `schedule`, `entry` | when an entry is due, and what identifies it | no |
//! | `rows` | the content of the ledger | no |
//! | `timetable` | the state machine: what is sent, skipped or stored, and when | no |
//! | `instance`, `term` | connects, and waits to become the leader | yes |
//! | `standby` | follows the ledger, and restores what the broker loses | yes |
//! | `alone` | sends without a ledger while the broker refuses that | yes |
//! | `scheduler` | the leader: carries out the timetable | yes |
//! | `operations` | `celeriac schedule` | yes |
//! | `status` | what health checks and metrics show | no |
//!
//! This crate is internal, and any release may change it. Programs use the crate `celeriac`.

#![warn(unreachable_pub)]

mod alone;
mod cron;
mod entry;
mod error;
mod instance;
pub mod operations;
mod rows;
mod schedule;
mod scheduler;
mod standby;
mod status;
mod term;
pub mod time;
mod timetable;

pub use cron::{Cron, Zone};
pub use entry::{Entry, app_id};
pub use error::ScheduleError;
pub use instance::Instance;
pub use rows::Record;
pub use schedule::Schedule;
pub use scheduler::{Prepared, Run, Scheduler, Sender};
pub use status::{EntryStatus, Role, Status};
pub use term::{Outgoing, Term};
pub use timetable::{Answer, Rules};
