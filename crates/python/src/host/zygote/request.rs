//! What the zygote can be asked for.

use std::fs::File;
use std::sync::Arc;

use tokio::sync::oneshot;

use crate::host::child::Child;
use crate::host::error::HostError;
use crate::host::service::Service;

pub type Reply<T> = oneshot::Sender<Result<T, HostError>>;

/// A request to the zygote's driver.
pub enum Request {
    /// Fork a child in this slot. With a file, the child notes in it which tasks it begins.
    Fork(u32, Option<Arc<File>>, Reply<Child>),
    /// Fork a service.
    Service(Reply<Service>),
    /// Answer, for a health check.
    Ping(Reply<()>),
    /// End the embedded beat.
    Quiet,
    /// Kill everything that it has forked, and exit.
    Stop,
}
