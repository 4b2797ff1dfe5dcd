//! The configuration of `--autoscale`; `execute/autoscaler.rs` applies it.

use std::time::Duration;

/// The bounds between which the pool is resized (`--autoscale`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Autoscale {
    /// The most tasks that run at once.
    pub max: usize,
    /// The fewest slots that the pool keeps.
    pub min: usize,
    /// How long slots must be unused before the pool shrinks (`AUTOSCALE_KEEPALIVE`).
    pub keepalive: Duration,
}
