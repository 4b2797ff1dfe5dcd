//! Remote control (`celery/worker/control.py`).
//!
//! `crates/protocol/src/control/commands.rs` says how to add a command. `builtin.rs` lists the handlers.
//! `step.rs` receives the requests and sends the answers.

mod arguments;
mod builtin;
mod cluster;
mod commands;
mod conf;
mod error;
mod events;
mod flags;
mod inspect;
mod kept;
mod memory;
mod order;
mod pool;
mod queues;
mod request;
mod revoke;
mod signal;
mod stacks;
mod stats;
mod step;
mod tasks;

pub use self::arguments::Arguments;
pub(crate) use self::commands::Commands;
pub use self::commands::{Handler, call_builtin};
pub use self::conf::shown as without_secrets;
pub use self::error::CommandError;
pub use self::flags::RevokeRows;
pub(crate) use self::kept::{KeepRevokes, ReadAhead};
pub use self::kept::{keep_revoke, kept_revokes_topology, revoke_note};
pub use self::signal::signal_name;
pub(crate) use self::step::Control;
pub use crate::broker::topology::{Codec, decode, encode};
