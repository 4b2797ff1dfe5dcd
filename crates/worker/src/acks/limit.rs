//! The prefetch limit of a session. It is sent with the settlements, because each of them would make room.

use std::sync::Arc;

use celeriac_broker::{ExactPrefetch, Prefetch};

use super::tags::DeliveryTags;

/// The prefetch limit of a session.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Limit {
    /// As the broker counts it, and the part of it that is for tasks which can run; 0 is no limit.
    Count(Prefetch, u16),
    Exact(Places),
}

/// How many deliveries a session may hold.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Places {
    pub count: usize,
    /// How many of them the broker does not count.
    pub exempt: usize,
    /// Whether a task keeps its place from its acknowledgement to its end.
    pub includes_running: bool,
    pub pausable: Arc<[String]>,
    pub for_others: u16,
}

impl Limit {
    /// The number of settlements that are sent without waiting for others: an eighth of the window, or half of a small one.
    /// The broker answers each batch with as many deliveries.
    pub(super) fn batch(&self) -> usize {
        match *self {
            Limit::Count(_, 0) => 128,
            Limit::Count(_, window) => usize::from((window / 8).max(window.min(8) / 2).clamp(1, 128)),
            Limit::Exact(_) => 1,
        }
    }
}

impl Places {
    pub(super) fn left_by(&self, tags: &DeliveryTags) -> ExactPrefetch {
        let count = self.count.saturating_sub(if self.includes_running { tags.running } else { 0 });
        let mut limit = ExactPrefetch::default();
        limit.unsettled = u16::try_from(count.saturating_sub(self.exempt)).unwrap_or(u16::MAX);
        limit.last_tag = tags.delivered() + count.saturating_sub(tags.held()) as u64;
        (limit.pausable, limit.for_others) = (self.pausable.clone(), self.for_others);
        limit
    }
}
