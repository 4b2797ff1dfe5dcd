//! A task that waits or runs.

use crate::exchange::Offer;

/// A rank and a serial number.
pub(super) type Position = (u8, u64);

pub(super) struct Entry {
    pub(super) offer: Offer,
    pub(super) since: f64,
    pub(super) expires: Option<f64>,
    /// That of its lane. The lowest is next.
    pub(super) turn: u64,
    pub(super) permit: Option<Permit>,
    pub(super) is_redelivered: bool,
    /// Whether a duplicate has asked for its result.
    pub(super) is_followed: bool,
}

pub(super) struct Permit {
    pub(super) id: String,
    pub(super) client: String,
    pub(super) started: f64,
    pub(super) is_acknowledged: bool,
    /// The start that its rate key has noted, and the one before that.
    pub(super) charge: Option<(f64, Option<f64>)>,
}

impl Entry {
    pub(super) fn is_in_period(&self, time: f64) -> bool {
        let period = self.offer.keys.period;
        period > 0.0 && self.permit.as_ref().is_some_and(|permit| permit.started + period > time)
    }
}
