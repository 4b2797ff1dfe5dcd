//! The worker's side of the broker: the connection that consumes, and the exchanges and queues that it declares.

pub(crate) mod connection;
pub(crate) mod topology;
