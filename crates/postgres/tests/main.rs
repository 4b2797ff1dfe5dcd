//! The transport on real servers.

#![allow(clippy::unwrap_used, reason = "a test that fails panics")]

mod conformance;
