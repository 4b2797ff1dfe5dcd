//! What the handle of a session asks its task to do. Each command is a method of the traits `Session` and `Polling`.

use std::sync::Arc;

use celeriac_broker::{Error, Prefetch, Settlement, Subscription};
use tokio::sync::oneshot;

/// Returns the outcome of a command to its caller.
pub(super) type Reply = oneshot::Sender<Result<(), Error>>;

pub(super) enum Command {
    Subscribe(Subscription, Reply),
    Unsubscribe(String, Reply),
    SetPrefetch(Prefetch, Reply),
    /// Leaves more or fewer deliveries of a queue out of the prefetch count.
    Exempt(Vec<(Arc<str>, isize)>, Reply),
    /// Allows setting aside the countdowns at the front of a queue, to reach the tasks behind them.
    PassCountdowns,
    /// While true, the session takes no messages.
    StandBack(bool),
    Settle(Vec<Settlement>, Reply),
    /// If this delivery is requeued, it gets the optional header instead of the mark "redelivered".
    KeepFresh(u64, Option<(&'static str, u32)>),
    Close(Reply),
}
