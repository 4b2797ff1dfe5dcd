//! What the steps of a running worker share. `worker/assemble.rs` builds it.
//!
//! | file | holds |
//! |---|---|
//! | `consumer` | all parts of the worker, as the [`Consumer`] that each step is given |
//! | `step` | the interface of the steps |
//! | `lifecycle` | whether the worker connects, consumes or drains |
//! | `queues` | the queues that it consumes |
//! | `cluster` | the other workers that it knows |
//! | `limiter` | its permits, and its questions to the limit store |
//! | `recovery_log` | its access to the log of running tasks |
//! | `testing` | what a program's test does with its worker |

mod cluster;
mod consumer;
pub(crate) mod lifecycle;
pub(crate) mod limiter;
mod queues;
pub(crate) mod recovery_log;
mod step;
pub mod testing;

pub use self::cluster::Cluster;
pub(crate) use self::cluster::{ClusterMailbox, ELECTIONS, Election, Membership, random_node};
pub use self::consumer::Consumer;
pub(crate) use self::queues::{Change, ConsumedQueues, note_pause};
pub use self::step::{Include, Step};
