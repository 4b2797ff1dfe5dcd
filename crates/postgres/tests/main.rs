//! Tests the PostgreSQL transport with the conformance suite, with the settings that servers have, and through faults.

#![allow(clippy::unwrap_used, reason = "a test that fails panics")]

mod conformance;
mod leases;
mod long;
mod rows;
mod servers;
mod support;
