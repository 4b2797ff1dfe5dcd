//! Follows an acknowledgement on its way to the broker.

use std::sync::Arc;

use super::session::{SessionAcks, Transit};

/// Reads the [`Transit`] of one acknowledgement. It keeps neither the request nor its permit alive.
pub(crate) enum AckProbe {
    Session(Arc<SessionAcks>, u64),
    Other(Box<dyn Fn() -> Transit + Send + Sync>),
}

impl AckProbe {
    pub(crate) fn transit(&self) -> Transit {
        match self {
            AckProbe::Session(acks, tag) => acks.transit(*tag),
            AckProbe::Other(probe) => probe(),
        }
    }
}
