//! What the worker declares with the broker: exchanges, queues and the format of their messages, as plain
//! configuration.

mod cluster;
mod cluster_exchange;
mod codec;
mod control;
mod declare;
mod events;
mod task_queues;

pub(crate) use self::cluster::own as own_queue;
pub use self::cluster_exchange::ClusterExchange;
pub(crate) use self::cluster_exchange::roster_of;
pub use self::codec::{Codec, decode, encode};
pub(crate) use self::codec::{accepts_json, is_needed};
pub use self::control::ControlSettings;
pub(crate) use self::declare::harmless;
pub use self::events::EventSettings;
pub use self::task_queues::{Queues, TaskQueue};
