//! The ways to run a worker, tested from outside: these tests start the programs and link none of their code.

#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

mod bootsteps;
mod green_pools;
mod health;
mod instrumentation;
mod main_process;
mod metrics;
mod multi;
mod own_classes;
mod project;
mod properties;
mod pubsub;
mod rust_traces;
mod shutdown;
mod spellings;
mod sqs;
mod start_commands;
mod titles;
