//! Remembers which leases a connection may hold. If it is lost, the next connection of the process looks up just these
//! in order to requeue them.
//!
//! Without this record, finding them takes a scan of all leases, and after an outage every worker would need one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;

use celeriac_broker::lock::lock;
use roaring::RoaringTreemap;

/// With more leases, a scan is likely to be cheaper.
const MAX_LOOKED_UP: u64 = 5000;

/// The leases' numbers, by session. A lease is added before Redis may write it, and removed after Redis has ended it.
#[derive(Debug, Default)]
pub(crate) struct TakenLeases(Mutex<BTreeMap<u64, RoaringTreemap>>);

impl TakenLeases {
    pub(crate) fn add(&self, session: u64, numbers: Range<u64>) {
        lock(&self.0).entry(session).or_default().insert_range(numbers);
    }

    pub(crate) fn remove(&self, session: u64, numbers: impl IntoIterator<Item = Range<u64>>) {
        if let Some(taken) = lock(&self.0).get_mut(&session) {
            for range in numbers {
                taken.remove_range(range);
            }
        }
    }

    /// For a session that has ended all its leases.
    pub(crate) fn forget(&self, session: u64) {
        lock(&self.0).remove(&session);
    }

    pub(crate) fn count(&self) -> u64 {
        lock(&self.0).values().map(RoaringTreemap::len).sum()
    }

    /// The leases' names in Redis, oldest first; `None` when they are too many. `owner` is the connection's name.
    pub(crate) fn tags(&self, owner: &str) -> Option<Vec<String>> {
        let sessions = lock(&self.0);
        let tags = sessions.iter().flat_map(|(session, numbers)| {
            numbers.iter().map(move |number| format!("{owner}.{session}.{number}"))
        });
        (sessions.values().map(RoaringTreemap::len).sum::<u64>() <= MAX_LOOKED_UP).then(|| tags.collect())
    }
}

/// The range of one number.
pub(crate) fn one(number: &u64) -> Range<u64> {
    *number..number + 1
}
