//! Tests the library as a program uses it.

#![allow(clippy::unwrap_used, reason = "a test that fails panics")]

mod beat;
mod client;
mod cluster;
mod countdown;
mod embedding;
mod errors;
mod examples;
mod extending;
mod extractors;
mod hosted;
mod middleware;
mod python;
mod redis;
mod result_store;
mod servers;
mod tasks;
mod testing;
mod workflows;
