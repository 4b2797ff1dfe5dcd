//! The unsettled deliveries of a session, and how many more its prefetch limit allows.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use celeriac_broker::{Prefetch, Settlement};

/// Where the message of a delivery is stored. This is not a place within the prefetch count.
#[derive(Debug)]
pub(super) enum Place {
    /// In a row of the database. `publication` is the unique id that its sender gave it. If `fresh` is set, a requeue
    /// adds the headers in that JSON object instead of marking the message as redelivered.
    Row { id: i64, publication: String, fresh: Option<String> },
    /// Only in memory: it is a transient message, such as an event, which the server deletes as it delivers it.
    Here { envelope: Bytes, body: Bytes },
    /// Deleted by [`Settlement::Keep`]. The delivery still counts against the prefetch limit until it is settled again.
    Nowhere,
}

#[derive(Debug)]
pub(super) struct Ended {
    pub tag: u64,
    pub queue: Arc<str>,
    pub place: Place,
    /// Whether its message goes back to its queue.
    pub returns: bool,
}

#[derive(Debug)]
pub(super) struct Held {
    pub prefetch: Prefetch,
    /// The session takes no messages, so that others get those that it returns.
    pub stands_back: bool,
    deliveries: BTreeMap<u64, (Arc<str>, Place)>,
    /// By queue, how many deliveries count against the prefetch limit. The worker can exempt deliveries from it, and
    /// may settle one before it ends the exemption, so a count can be negative for a while.
    counted: HashMap<Arc<str>, isize>,
    last_tag: u64,
}

impl Held {
    pub(super) fn new(prefetch: Prefetch) -> Self {
        let (deliveries, counted) = Default::default();
        Held { prefetch, stands_back: false, deliveries, counted, last_tag: 0 }
    }

    /// How many more messages of a queue the prefetch limit allows.
    pub(super) fn room(&self, queue: &str) -> usize {
        if self.stands_back {
            return 0;
        }
        let count = |count: &isize| usize::try_from(*count).unwrap_or(0);
        self.prefetch.room(self.counted.values().map(count).sum(), self.counted.get(queue).map_or(0, count))
    }

    /// Returns the tag of a new delivery. `place` is `None` for a `no_ack` delivery, which is not tracked.
    pub(super) fn add(&mut self, queue: &Arc<str>, place: Option<Place>) -> u64 {
        self.last_tag += 1;
        if let Some(place) = place {
            self.deliveries.insert(self.last_tag, (queue.clone(), place));
            self.count(queue, 1);
        }
        self.last_tag
    }

    /// Changes how many deliveries of a queue count against the prefetch limit.
    pub(super) fn count(&mut self, queue: &Arc<str>, change: isize) {
        let count = self.counted.entry(queue.clone()).or_default();
        *count = count.saturating_add(change);
        if *count == 0 {
            self.counted.remove(queue);
        }
    }

    pub(super) fn place(&mut self, tag: u64) -> Option<&mut Place> {
        self.deliveries.get_mut(&tag).map(|(_, place)| place)
    }

    /// Ends deliveries. A tag that is not held counts for nothing.
    pub(super) fn settle(&mut self, settlements: &[Settlement]) -> Vec<Ended> {
        let mut ended = Vec::with_capacity(settlements.len());
        for settlement in settlements {
            match *settlement {
                Settlement::Ack(tag) | Settlement::Reject(tag) => ended.extend(self.remove(tag, false)),
                Settlement::Requeue(tag) => ended.extend(self.remove(tag, true)),
                Settlement::AckThrough(last) => {
                    while let Some(&tag) = self.deliveries.keys().next().filter(|first| **first <= last) {
                        ended.extend(self.remove(tag, false));
                    }
                }
                Settlement::Keep(tag) => {
                    ended.extend(self.deliveries.get_mut(&tag).map(|(queue, place)| Ended {
                        tag,
                        queue: queue.clone(),
                        place: std::mem::replace(place, Place::Nowhere),
                        returns: false,
                    }))
                }
            }
        }
        ended
    }

    pub(super) fn return_all(&mut self) -> Vec<Ended> {
        self.counted.clear();
        let all = std::mem::take(&mut self.deliveries).into_iter();
        all.map(|(tag, (queue, place))| Ended { tag, queue, place, returns: true }).collect()
    }

    /// The ids of its rows, by tag.
    pub(super) fn rows(&self) -> impl Iterator<Item = (u64, i64)> {
        self.deliveries.iter().filter_map(|(tag, (_, place))| match place {
            Place::Row { id, .. } => Some((*tag, *id)),
            _ => None,
        })
    }

    fn remove(&mut self, tag: u64, returns: bool) -> Option<Ended> {
        let (queue, place) = self.deliveries.remove(&tag)?;
        self.count(&queue, -1);
        Some(Ended { tag, queue, place, returns })
    }
}
