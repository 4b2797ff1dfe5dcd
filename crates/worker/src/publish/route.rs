//! Where the message of a task goes.

use celeriac_broker::{Address, Topology};

use super::delay::Delayed;

/// The address of a message, and the queue that must exist for it.
pub(super) struct Route {
    pub address: Address,
    pub queue: Option<Topology>,
    /// How the broker delays it until its ETA.
    pub delayed: Option<Delayed>,
}

impl Route {
    /// To a queue that is not declared. The broker returns the message if there is none.
    pub(super) fn to_existing(queue: &str) -> Self {
        Route { address: Address::queue(queue).mandatory(), queue: None, delayed: None }
    }
}
