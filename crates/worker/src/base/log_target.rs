//! The targets of log lines that differ from the path of their module.
//!
//! Programs filter their logs by target, and `crates/cli/src/python/messenger/log.rs` chooses Celery's logger by it.
//! So a module keeps its target when it moves.

pub(crate) const ARGUMENTS: &str = "celeriac::arguments";
pub(crate) const BROKER_CHECK: &str = "celeriac_worker::monitor::broker_check";
pub(crate) const CALLBACKS: &str = "celeriac_worker::canvas::callbacks";
pub(crate) const CHORD: &str = "celeriac_worker::canvas::chord";
pub(crate) const CLUSTER_TRAFFIC: &str = "celeriac_worker::cluster_traffic";
pub(crate) const DISPATCHER: &str = "celeriac_worker::events::dispatcher";
pub(crate) const LIFECYCLE: &str = "celeriac_worker::lifecycle";
pub(crate) const MAILBOXES: &str = "celeriac_worker::connection::mailboxes";
pub(crate) const PERMITS: &str = "celeriac_worker::limits::permits";
pub(crate) const POOL_CHECK: &str = "celeriac_worker::monitor::pool_check";
pub(crate) const RECOVERY_LOG: &str = "celeriac_worker::recovery::log";
pub(crate) const REVOKED_RESULTS: &str = "celeriac_worker::revokes::results";
pub(crate) const REVOKES: &str = "celeriac_worker::revokes";
#[cfg(feature = "statedb")]
pub(crate) const STATEDB: &str = "celeriac_worker::statedb::keeper";
pub(crate) const UNSENT_EVENTS: &str = "celeriac_worker::events::unsent";
