//! Tests the library as a program uses it.

#![allow(clippy::unwrap_used, reason = "a test that fails panics")]

mod beat;
mod callbacks;
mod ci;
mod client;
mod embedding;
mod errors;
mod extending;
mod extractors;
mod large_groups;
mod long_chains;
mod middleware;
mod python_types;
mod result_store;
mod resumable;
mod routes;
mod tasks;
mod testing;
mod type_names;
mod workflows;
mod wrapped_broker;
