//! Chooses the queues that a fetch reads, so that its cost does not grow with their number. Without any I/O.
//!
//! A session with few queues reads them all each time. One with many reads only *candidates*: those that may have
//! messages. That matters most before Redis 7.2, which tracks every key of a script anew for each read within it.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::held::ConsumedQueue;
use crate::options::Order;

/// So many queues are few.
pub(super) const FEW: usize = 8;
/// The most candidates of one fetch.
const AT_ONCE: usize = 4;

/// Where a candidate stands: the first of its lists that may have messages, its turn, and its name.
type Rank = (usize, u64, Arc<str>);

pub(super) struct Candidates {
    order: Order,
    /// With round robin, a queue that becomes a candidate again goes to the end.
    last_turn: u64,
    queues: BTreeMap<Rank, ConsumedQueue>,
    ranks: HashMap<Arc<str>, Rank>,
}

/// What one fetch reads.
pub(super) struct Choice<'a> {
    /// In the order in which they are served.
    pub queues: Vec<&'a ConsumedQueue>,
    /// It takes nothing from the lists after this one, because other queues may have more urgent messages.
    pub last_step: Option<usize>,
    /// Whether it leaves out a queue that has no room.
    pub has_skipped: bool,
}

impl Candidates {
    pub(super) fn new(order: Order) -> Self {
        Candidates { order, last_turn: 0, queues: BTreeMap::new(), ranks: HashMap::new() }
    }

    /// Notes that the list of this step may have messages.
    pub(super) fn add(&mut self, queue: &ConsumedQueue, step: usize) {
        if self.first_step(queue).is_none_or(|first| first > step) {
            self.set_first_step(queue, step);
        }
    }

    /// Notes that this is the first list that may have messages. A queue that is a candidate already keeps its turn.
    pub(super) fn set_first_step(&mut self, queue: &ConsumedQueue, step: usize) {
        let kept_turn = self.ranks.get(&queue.name).map(|(_, turn, _)| *turn);
        self.remove(&queue.name);
        self.last_turn += 1;
        let turn = match self.order {
            Order::RoundRobin => kept_turn.unwrap_or(self.last_turn),
            Order::Priority => queue.number,
            Order::Sorted => 0,
        };
        let rank = (step, turn, queue.name.clone());
        self.ranks.insert(queue.name.clone(), rank.clone());
        self.queues.insert(rank, queue.clone());
    }

    pub(super) fn remove(&mut self, queue: &str) {
        self.ranks.remove(queue).map(|rank| self.queues.remove(&rank));
    }

    /// The first list of a candidate that may have messages.
    pub(super) fn first_step(&self, queue: &ConsumedQueue) -> Option<usize> {
        self.ranks.get(&queue.name).map(|(step, ..)| *step)
    }

    /// The most urgent candidates that have room.
    pub(super) fn choose(&self, has_room: impl Fn(&ConsumedQueue) -> bool) -> Choice<'_> {
        let mut has_skipped = false;
        let mut urgent = self.queues.iter().filter(|(_, queue)| {
            has_skipped |= !has_room(queue);
            has_room(queue)
        });
        let mut chosen: Vec<_> = urgent.by_ref().take(AT_ONCE).collect();
        let last_step = urgent.next().map(|((step, ..), _)| *step);
        chosen.sort_by_key(|((_, turn, name), _)| (turn, name));
        Choice { queues: chosen.into_iter().map(|(_, queue)| queue).collect(), last_step, has_skipped }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidates(order: Order, added: &[(char, usize)]) -> Candidates {
        let mut candidates = Candidates::new(order);
        for &(letter, step) in added {
            let (name, number) = (letter.to_string().into(), 200 - u64::from(letter));
            candidates.add(
                &ConsumedQueue { name, number, no_ack: false, lists: [].into(), suffix: [].into() },
                step,
            );
        }
        candidates
    }

    fn chosen(candidates: &Candidates, full: &str) -> (String, Option<usize>, bool) {
        let Choice { queues, last_step, has_skipped } = candidates.choose(|queue| *queue.name != *full);
        (queues.iter().map(|queue| &*queue.name).collect(), last_step, has_skipped)
    }

    #[test]
    fn a_fetch_reads_the_most_urgent_candidates_and_nothing_less_urgent_than_the_next() {
        let added = [('a', 3), ('b', 2), ('c', 2), ('d', 2), ('g', 3), ('g', 0), ('g', 1), ('h', 1)];
        let mut candidates = candidates(Order::Sorted, &added);
        assert_eq!(chosen(&candidates, ""), ("bcgh".to_owned(), Some(2), false));
        candidates.remove("b");
        assert_eq!(chosen(&candidates, "g"), ("acdh".to_owned(), None, true));
    }

    #[test]
    fn the_strategy_decides_between_equally_urgent_ones() {
        for (order, expected) in
            [(Order::RoundRobin, "caeb"), (Order::Priority, "edcb"), (Order::Sorted, "abcd")]
        {
            let added = ['c', 'a', 'e', 'c', 'b', 'd'].map(|letter| (letter, 0));
            assert_eq!(chosen(&candidates(order, &added), "").0, expected);
        }
    }
}
