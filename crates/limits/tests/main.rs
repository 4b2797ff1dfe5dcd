//! What both stores must do.

#![allow(clippy::unwrap_used)]

mod faults;
mod rules;
mod support;
