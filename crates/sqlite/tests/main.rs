//! The SQLite transport with the conformance suite, Python's kombu, killed processes and damaged files.

#![allow(clippy::unwrap_used, reason = "a test that fails panics")]

mod conformance;
mod countdowns;
mod files;
mod long;
mod many_queues;
mod processes;
mod python;
mod support;
