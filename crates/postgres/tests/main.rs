//! Tests the PostgreSQL transport with the conformance suite, with the settings that servers have, and through faults.

#![allow(clippy::unwrap_used, reason = "a test that fails panics")]

mod conformance;
mod costs;
mod installation;
mod leases;
mod long;
mod results;
mod routines;
mod rows;
mod servers;
mod support;
mod urls;
