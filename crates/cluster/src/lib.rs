//! How Celery workers know about each other, as pure state machines.
//!
//! | module | purpose |
//! |---|---|
//! | [`heart`] | sends heartbeats |
//! | [`mingle`] | exchanges clocks and revoked tasks when a worker starts |
//! | [`membership`] | knows all workers at linear cost: a leader tells the others who joins, leaves or is lost |
//! | [`gossip`] | Celery's way for the same, in which every worker listens to all others |
//! | [`state`] | a monitor's view of workers and tasks |
//!
//! Each state machine takes an input and the time, and returns actions that its driver carries out. Nothing
//! here reads a clock, opens a connection or starts a task.
//!
//! This crate is internal, and any release may change it. Programs use the crate `celeriac`.

#![warn(unreachable_pub)]

mod due;
mod elect_event;
pub mod gossip;
pub mod heart;
pub mod membership;
pub mod mingle;
mod node_id;
mod reconnect_grace;
pub mod state;

pub use elect_event::InvalidField;
pub use node_id::NodeId;
