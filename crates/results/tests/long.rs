//! Tests with sentinels or a cluster.

mod failover;
