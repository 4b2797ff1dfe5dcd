//! Small parts that all folders use, and that use nothing else of this crate.

pub(crate) mod arguments;
pub(crate) mod backoff;
pub(crate) mod lock;
pub(crate) mod log_target;
#[doc(hidden)]
pub mod main_pid;
#[doc(hidden)]
pub mod offload;
pub(crate) mod outbox;
pub(crate) mod shutdown;
#[doc(hidden)]
pub mod spool;
pub mod wall;
