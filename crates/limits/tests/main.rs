//! What all stores must do.

#![allow(clippy::unwrap_used)]

mod brokers;
mod eviction;
mod faults;
mod passing;
mod postgres;
mod rules;
mod support;
mod unique;
