use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use celeriac_redis_client::Target;
use tokio::sync::watch;

use crate::keys::Keys;

/// What the connections of one transport share.
#[derive(Debug, Clone)]
pub(crate) struct Endpoint {
    pub target: Target,
    pub keys: Arc<Keys>,
    /// Whether the log has said that this server does not notify of changed lists.
    pub is_polling_logged: Arc<AtomicBool>,
    /// The owner names of connections that could not take leave. Any other one requeues what they held.
    pub lost_owners: watch::Sender<Vec<String>>,
}
