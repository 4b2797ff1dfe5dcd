//! The subscriptions of a session, here called *sources*, and which of them the next poll of the server asks for
//! messages. Each has a [`Pace`], its timer for polls, and *room*: how many messages the prefetch limit still allows.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use celeriac_broker::{Prefetch, Subscription};

use super::held::Held;
use super::pace::Pace;
use super::poll::Room;

/// The most messages that one poll takes from a queue.
const MAX_CLAIMED: usize = 512;
/// A queue is *busy* for this long after it has delivered a task. It is then polled whenever a task ends, because that
/// task may have sent its next step there.
const BUSY: Duration = Duration::from_secs(10);

/// The option `queue_order_strategy`.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Strategy {
    RoundRobin,
    /// As they were subscribed.
    Priority,
    Sorted,
}

pub(super) struct Sources {
    all: Vec<Source>,
    strategy: Strategy,
}

pub(super) struct Source {
    pub id: u64,
    pub queue: Arc<str>,
    pub no_ack: bool,
    pub pace: Pace,
    busy_until: Instant,
}

impl Strategy {
    pub(crate) fn read(text: Option<&str>) -> Result<Self, String> {
        match text {
            None | Some("round_robin") => Ok(Strategy::RoundRobin),
            Some("priority") => Ok(Strategy::Priority),
            Some("sorted") => Ok(Strategy::Sorted),
            Some(other) => {
                Err(format!("queue_order_strategy must be round_robin, sorted or priority, not {other:?}"))
            }
        }
    }
}

impl Sources {
    pub(super) fn new(strategy: Strategy) -> Self {
        Sources { all: Vec::new(), strategy }
    }

    pub(super) fn add(&mut self, id: u64, Subscription { queue, no_ack, .. }: &Subscription, now: Instant) {
        let (queue, pace) = (queue.as_str().into(), Pace::new(now));
        self.all.push(Source { id, queue, no_ack: *no_ack, pace, busy_until: now });
        if self.strategy == Strategy::Sorted {
            self.all.sort_by(|one, other| one.queue.cmp(&other.queue));
        }
    }

    pub(super) fn has(&self, queue: &str) -> bool {
        self.all.iter().any(|source| *source.queue == *queue)
    }

    pub(super) fn remove(&mut self, queue: &str) {
        self.all.retain(|source| *source.queue != *queue);
    }

    /// Removes the sources whose queues the server no longer lists as `consumed`, and returns these queues. Sources
    /// with an id above `last_id` stay, since they are newer than the server's list.
    pub(super) fn keep_only(&mut self, consumed: &HashSet<String>, last_id: u64) -> Vec<Arc<str>> {
        let is_gone = |source: &mut Source| source.id <= last_id && !consumed.contains(&*source.queue);
        self.all.extract_if(.., is_gone).map(|source| source.queue).collect()
    }

    pub(super) fn into_queues(self) -> Vec<Arc<str>> {
        self.all.into_iter().map(|source| source.queue).collect()
    }

    /// Makes a queue due now, or all queues for an empty name. No further notification comes for the time `quiet`.
    pub(super) fn wake(&mut self, queue: &str, now: Instant, quiet: Duration) {
        let woken = self.all.iter_mut().filter(|source| queue.is_empty() || *source.queue == *queue);
        woken.for_each(|source| source.pace.wake(now, quiet));
    }

    /// When the first source with room is due, or `latest` if that is earlier.
    pub(super) fn due(&self, held: &Held, latest: Instant) -> Instant {
        let earlier = |due: Instant, source: &Source| {
            if source.pace.due() < due && source.room(held) > 0 { source.pace.due() } else { due }
        };
        self.all.iter().fold(latest, earlier)
    }

    /// The sources to poll now: they have room, and are nearly due, or are busy while the session `has_settled` a task.
    /// Sources that share the session's prefetch count come last, and each gets the room that the previous one leaves.
    pub(super) fn wanted(&self, held: &Held, has_settled: bool, now: Instant) -> Vec<(&Source, Room)> {
        let is_wanted =
            |source: &&Source| source.pace.goes_along(now) || (has_settled && now < source.busy_until);
        let is_shared = |source: &Source| !source.no_ack && matches!(held.prefetch, Prefetch::Session(1..));
        let with_room = self.all.iter().filter(is_wanted).map(|source| (source, source.room(held)));
        let (shared, own): (Vec<_>, Vec<_>) =
            with_room.filter(|(_, room)| *room > 0).partition(|(source, _)| is_shared(source));
        let own = own.into_iter().map(|(source, room)| (source, Room::Own(room)));
        let share = |(index, (source, room))| (source, if index == 0 { Room::Own(room) } else { Room::Rest });
        own.chain(shared.into_iter().enumerate().map(share)).collect()
    }

    /// The source with this id, unless its subscription has ended.
    pub(super) fn find(&mut self, id: u64) -> Option<&mut Source> {
        self.all.iter_mut().find(|source| source.id == id)
    }

    /// A source has given tasks. Unless the strategy fixes the order, the others come before it from now on.
    pub(super) fn note_tasks(&mut self, id: u64, now: Instant) {
        let Some(index) = self.all.iter().position(|source| source.id == id) else { return };
        self.all[index].busy_until = now + BUSY;
        if self.strategy == Strategy::RoundRobin {
            self.all[index..].rotate_left(1);
        }
    }
}

impl Source {
    fn room(&self, held: &Held) -> usize {
        if self.no_ack { MAX_CLAIMED } else { held.room(&self.queue).min(MAX_CLAIMED) }
    }
}
