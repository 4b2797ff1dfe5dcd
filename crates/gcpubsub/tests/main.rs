//! The transport on Google's emulator. Without it, the tests that need it are skipped.

#![allow(clippy::unwrap_used, reason = "a test fails by a panic")]

mod service;
mod support;
mod urls;

celeriac_broker::conformance_suite!(@optional support::Project::new(""));
