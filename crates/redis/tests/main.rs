//! Tests the Redis transport with the conformance suite of all transports, next to Python's kombu, and through
//! crashes, faults and refusals.

#![allow(clippy::unwrap_used, reason = "a test that fails panics")]

mod cluster;
mod conformance;
mod countdowns;
mod expiry;
mod faults;
mod fetching;
mod fleet;
mod leases;
mod ledgers;
mod line;
mod login;
mod long;
mod many_queues;
mod marks;
mod old_kombu;
mod python;
mod queues;
mod refusals;
mod restricted;
mod secure;
mod sessions;
mod silence;
mod support;
mod tls;
