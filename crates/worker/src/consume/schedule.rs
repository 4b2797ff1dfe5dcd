//! A queue ordered by time.

use std::collections::BTreeMap;

use chrono::{DateTime, Utc};

/// Items by the time when they are due. Items with the same time keep their order. It never reads a clock.
#[derive(Debug)]
pub(super) struct Schedule<T> {
    items: BTreeMap<(DateTime<Utc>, u64), T>,
    next: u64,
}

impl<T> Schedule<T> {
    pub(super) fn new() -> Self {
        Schedule { items: BTreeMap::new(), next: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    pub(super) fn insert(&mut self, due: DateTime<Utc>, item: T) {
        self.items.insert((due, self.next), item);
        self.next += 1;
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.items.values()
    }

    /// When the next item is due.
    pub(super) fn next_due(&self) -> Option<DateTime<Utc>> {
        self.items.first_key_value().map(|((due, _), _)| *due)
    }

    /// Removes an item that is due.
    pub(super) fn pop_due(&mut self, now: DateTime<Utc>) -> Option<T> {
        self.next_due().filter(|due| *due <= now)?;
        self.items.pop_first().map(|(_, item)| item)
    }

    /// Removes the item that is due last.
    pub(super) fn pop_last(&mut self) -> Option<(DateTime<Utc>, T)> {
        self.items.pop_last().map(|((due, _), item)| (due, item))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_are_ordered_by_time_then_by_insertion() {
        let at = |seconds| DateTime::from_timestamp(seconds, 0).unwrap();
        let mut schedule = Schedule::new();
        for (due, item) in [(5, 'c'), (1, 'a'), (5, 'd'), (2, 'b'), (i64::from(u32::MAX) * 100, 'z')] {
            schedule.insert(at(due), item);
        }
        assert_eq!(schedule.next_due(), Some(at(1)));
        assert_eq!(schedule.pop_due(at(0)), None);
        let due: String = std::iter::from_fn(|| schedule.pop_due(at(5))).collect();
        assert_eq!(due, "abcd");
        assert_eq!(schedule.len(), 1);
        schedule.insert(at(9), 'e');
        assert_eq!(schedule.pop_last().map(|(_, item)| item), Some('z'));
    }
}
