//! Decides how many messages the next scan may read. No I/O.
//!
//! A *scan* reads all failed tasks that the broker keeps (the *store*), to correct the history's *marks* of which tasks
//! are kept. The budget starts at zero after a scan, and grows with each failure and with time. The next scan comes
//! once the budget covers the whole store.

use std::time::{Duration, Instant};

/// After this time, a scan is wanted even if the counts agree, because a missing mark and a stale one cancel out.
pub(super) const MAX_AGE: Duration = Duration::from_secs(600);
/// What each failure adds to the budget. As each failure also adds a mark, this bounds the number of stale marks, whose
/// messages workers have deleted.
const MESSAGES_PER_FAILURE: f64 = 10.0;

/// What a complete scan has found.
pub(super) struct Scan {
    pub(super) ended: Instant,
    /// The failures that the monitor had counted before it.
    pub(super) failures: u64,
    /// The further messages of tasks that are kept more than once. They have no marks of their own.
    pub(super) duplicates: u64,
}

/// How the number of marks compares with that of the store's messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Counts {
    Equal,
    /// They differ in this round only, so an event may be on its way.
    DifferOnce,
    /// They have differed in the previous round too, so marks are wrong.
    KeepDiffering,
}

impl Counts {
    /// The state after another round.
    pub(super) fn next(self, are_equal: bool) -> Self {
        match self {
            _ if are_equal => Counts::Equal,
            Counts::Equal => Counts::DifferOnce,
            Counts::DifferOnce | Counts::KeepDiffering => Counts::KeepDiffering,
        }
    }

    /// What each second adds to the budget. Wrong marks matter most while somebody watches the monitor's pages.
    fn messages_per_second(self, is_watched: bool) -> f64 {
        match self {
            Counts::Equal | Counts::DifferOnce => 0.1,
            Counts::KeepDiffering if is_watched => 20.0,
            Counts::KeepDiffering => 1.0,
        }
    }
}

/// The messages that a scan may read now. `None` if nothing suggests a change since the last one.
pub(super) fn since(last: &Scan, failures: u64, counts: Counts, is_watched: bool) -> Option<u64> {
    let (new_failures, age) = (failures - last.failures, last.ended.elapsed());
    if counts == Counts::Equal && new_failures == 0 && age < MAX_AGE {
        return None;
    }
    let for_time = age.as_secs_f64() * counts.messages_per_second(is_watched);
    Some((new_failures as f64 * MESSAGES_PER_FAILURE + for_time) as u64)
}
