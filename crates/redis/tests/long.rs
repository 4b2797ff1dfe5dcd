//! Tests with many crashes, large messages, sentinels or a cluster.

mod crashes;
mod large;
mod replicated;
