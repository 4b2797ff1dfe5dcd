//! The worker on the in-memory transport.

#![allow(clippy::unwrap_used, reason = "a test that fails panics")]

mod ahead;
mod apart;
mod bad_input;
mod chords;
mod control;
mod early;
mod events;
mod faults;
mod gossip;
mod hosted;
mod limits;
mod log;
mod mingle;
mod outcomes;
mod pool;
mod queues;
mod same_id;
mod second_broker;
mod shim;
mod shutdown;
#[cfg(target_os = "linux")]
mod simulation;
mod stalled;
mod statedb;
mod steps;
mod stores;
mod support;
mod timing;
mod waiting;
