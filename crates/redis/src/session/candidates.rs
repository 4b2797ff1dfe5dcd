//! Chooses the queues that a fetch reads, so that its cost does not grow with their number. Without any I/O.
//!
//! A session with few queues reads them all each time. One with many reads only *candidates*: those that may have
//! messages. That matters most before Redis 7.2, which tracks every key of a script anew for each read within it.

use std::collections::HashMap;
use std::sync::Arc;

use super::held::ConsumedQueue;
use crate::signals::List;

/// So many queues are few.
pub(super) const FEW: usize = 8;
/// The most candidates of one fetch.
const AT_ONCE: usize = 4;

/// Each candidate, with the first of its lists that may have messages.
#[derive(Default)]
pub(super) struct Candidates(HashMap<Arc<str>, usize>);

/// What one fetch reads.
#[derive(Default)]
pub(super) struct Choice<'a> {
    pub queues: Vec<&'a ConsumedQueue>,
    /// It takes nothing from the lists after this one, because other queues may have more urgent messages.
    pub last_step: Option<usize>,
}

impl Candidates {
    pub(super) fn add(&mut self, (queue, step): List) {
        self.0.entry(queue).and_modify(|first| *first = step.min(*first)).or_insert(step);
    }

    pub(super) fn remove(&mut self, queue: &str) {
        self.0.remove(queue);
    }

    pub(super) fn has(&self, queue: &ConsumedQueue) -> bool {
        self.0.contains_key(&queue.name)
    }

    /// The most urgent candidates among `queues`, which are in the order in which they are served.
    pub(super) fn choose<'a>(&self, queues: Vec<&'a ConsumedQueue>) -> Choice<'a> {
        let mut urgent: Vec<_> = queues
            .into_iter()
            .enumerate()
            .filter_map(|(turn, queue)| Some((*self.0.get(&queue.name)?, turn, queue)))
            .collect();
        urgent.sort_by_key(|(step, ..)| *step);
        let last_step = urgent.get(AT_ONCE).map(|(step, ..)| *step);
        urgent.truncate(AT_ONCE);
        urgent.sort_by_key(|(_, turn, _)| *turn);
        Choice { queues: urgent.into_iter().map(|(.., queue)| queue).collect(), last_step }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_reads_the_most_urgent_candidates_and_nothing_less_urgent_than_the_next() {
        let queue = |name: char| ConsumedQueue {
            name: name.to_string().into(),
            no_ack: false,
            lists: [].into(),
            suffix: [].into(),
        };
        let (queues, mut candidates) = (Vec::from_iter(('a'..='h').map(queue)), Candidates::default());
        let chosen = |candidates: &Candidates| {
            let Choice { queues, last_step } = candidates.choose(queues.iter().collect());
            (queues.iter().map(|queue| &*queue.name).collect::<String>(), last_step)
        };
        for (name, step) in [("a", 3), ("b", 2), ("c", 2), ("d", 2), ("g", 3), ("g", 0), ("g", 1), ("h", 1)] {
            candidates.add((name.into(), step));
        }
        assert_eq!(chosen(&candidates), ("bcgh".to_owned(), Some(2)));
        ["b", "g"].iter().for_each(|name| candidates.remove(name));
        assert_eq!(chosen(&candidates), ("acdh".to_owned(), None));
    }
}
