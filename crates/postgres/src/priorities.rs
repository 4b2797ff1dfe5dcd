//! The option `priority_order`. `python/celeriac/postgres/priorities.py` does the same.
//!
//! The schema runs the highest value of its column first. Only that column follows the option: a message keeps the app's
//! number, so it means the same in a retry and on another broker.

use std::sync::Once;

use celeriac_broker::description::priority_order::{HIGHEST_FIRST, LOWEST_FIRST, OPTION, UNSTATED};

/// As on Redis, a higher priority counts as this one.
const LAST: u8 = 9;
/// The `max_priority` of the queues whose lowest priority runs first, and of no others. It shows a sender their order.
const MARK: u8 = 254;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// Only what a running task sends may have a priority. The highest runs first, with a warning.
    Unstated,
    HighestFirst,
    LowestFirst,
}

impl Order {
    pub fn read(text: Option<&str>) -> Result<Self, String> {
        match text {
            None | Some("") => Ok(Order::Unstated),
            Some(HIGHEST_FIRST) => Ok(Order::HighestFirst),
            Some(LOWEST_FIRST) => Ok(Order::LowestFirst),
            Some(text) => Err(format!("{OPTION} must be {LOWEST_FIRST} or {HIGHEST_FIRST}, not {text:?}")),
        }
    }

    pub fn column(self, priority: Option<u8>) -> i32 {
        static WARNING: Once = Once::new();
        let priority = priority.unwrap_or(0);
        if self == Order::Unstated && priority > 0 {
            WARNING.call_once(|| tracing::warn!("{UNSTATED}"));
        }
        if self == Order::LowestFirst { LAST - priority.min(LAST) } else { priority }.into()
    }

    pub fn max_priority(self, declared: Option<u8>) -> Option<i32> {
        match (self, declared) {
            (Order::LowestFirst, _) => Some(MARK),
            (_, Some(MARK)) => Some(MARK + 1),
            _ => declared,
        }
        .map(i32::from)
    }

    /// The warning if an existing queue has another order.
    pub fn conflict(self, queue: &str, max_priority: i16) -> Option<String> {
        let (here, there) = match (self == Order::LowestFirst, max_priority == i16::from(MARK)) {
            (true, false) => ("has", "without"),
            (false, true) => ("lacks", "with"),
            _ => return None,
        };
        Some(format!(
            "This process {here} {OPTION}={LOWEST_FIRST}, but the queue {queue} was declared {there} it. Tasks run in a \
             wrong order until all workers and senders agree."
        ))
    }
}
