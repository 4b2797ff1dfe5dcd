//! Tests of the stores with real servers, and together with Python.

#![expect(clippy::unwrap_used, reason = "a test that fails panics")]

mod concurrent_reads;
mod faults;
mod large;
mod long;
mod lost_answers;
mod orm;
mod postgresql;
mod python;
mod redis;
mod rpc;
mod runtimes;
