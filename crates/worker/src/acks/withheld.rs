//! Keeps an early acknowledgement back until the task's record has left for the recovery log.

use std::sync::Arc;

use tokio::sync::watch;

use super::rerun::RerunReason;
use super::session::SessionAcks;

/// Sends the acknowledgement when it is dropped.
pub(crate) struct Withheld {
    /// The limit store's acknowledgements are not kept back.
    delivery: Option<(Arc<SessionAcks>, u64)>,
    _released: watch::Sender<()>,
}

impl Withheld {
    /// The channel closes at the drop.
    pub(super) fn new(delivery: Option<(Arc<SessionAcks>, u64)>) -> (Self, watch::Receiver<()>) {
        if let Some((acks, tag)) = &delivery {
            acks.tags().withheld.insert(*tag);
        }
        let (sender, released) = watch::channel(());
        (Withheld { delivery, _released: sender }, released)
    }
}

impl Drop for Withheld {
    fn drop(&mut self) {
        let Some((acks, tag)) = &self.delivery else { return };
        acks.with_tags(|tags| {
            tags.withheld.remove(tag);
            tags.ack(*tag, Some(RerunReason::Running));
        });
        acks.flush_now();
    }
}
