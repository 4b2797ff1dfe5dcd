//! Tests the Redis transport with the conformance suite of all transports, next to Python's kombu, and through
//! crashes, faults and refusals.

#![allow(clippy::unwrap_used, reason = "a test that fails panics")]

mod conformance;
mod crashes;
mod faults;
mod large;
mod leases;
mod ledgers;
mod line;
mod login;
mod python;
mod queues;
mod refusals;
mod replicated;
mod restricted;
mod secure;
mod sessions;
mod silence;
mod support;
mod tls;
