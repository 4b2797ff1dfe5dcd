//! Decides which consumers keep an exact limit.
//!
//! RabbitMQ answers each acknowledgement with a delivery, and has no limit of zero. So a consumer is cancelled before a
//! settlement would give it more *credit*, its limit less its unsettled deliveries, than the session has room.
//!
//! - The consumers of a single queue stay for as long as their credit fits. With late acknowledgements that is for ever.
//! - With several queues, a consumer ends after it has delivered. Its queue would otherwise get every slot that frees.
//!   Queues that are empty have a consumer each, so messages that arrive together may exceed the limit.

use std::collections::HashMap;

use celeriac_broker::Settlement;

use super::consumers::{Consumer, Consumers, MAX_FULL_CONSUMERS};

type Queues = HashMap<String, Consumers>;

fn exact(queues: &Queues) -> impl Iterator<Item = (&String, &Consumers)> {
    queues.iter().filter(|(_, consumers)| consumers.is_exact && consumers.is_wanted)
}

/// The queue and the tag of a consumer that has to end before these settlements are sent.
pub(super) fn surplus(queues: &Queues, settlements: &[Settlement], room: u64) -> Option<(String, String)> {
    let are_several = exact(queues).count() > 1;
    let credit = |consumer: &Consumer| consumer.credit.after(settlements) as u64;
    exact(queues).find_map(|(queue, consumers)| {
        let running = consumers.running();
        let ending = if are_several && let Some(used) = running.iter().find(|one| one.credit.has_delivered())
        {
            Some(used)
        } else if running.iter().map(credit).sum::<u64>() > room {
            running.iter().max_by_key(|consumer| credit(consumer))
        } else {
            // Tasks that wait for their ETA leave such consumers behind.
            running.iter().filter(|consumer| credit(consumer) == 0).nth_back(MAX_FULL_CONSUMERS)
        };
        Some((queue.clone(), ending?.tag.clone()))
    })
}

/// The queues without credit, from the one behind `served` on, and the number of all queues.
pub(super) fn paused(queues: &Queues, served: &str) -> (Vec<String>, usize) {
    let is_paused =
        |(_, consumers): &(&String, &Consumers)| consumers.running().iter().all(|one| one.credit.left() == 0);
    let mut paused: Vec<String> = exact(queues).filter(is_paused).map(|(queue, _)| queue.clone()).collect();
    paused.sort_by(|one, other| (one.as_str() <= served, one).cmp(&(other.as_str() <= served, other)));
    (paused, exact(queues).count())
}

/// The limit of a new consumer; 0 if there is no room. It takes a part of the room, so that it outlasts a few deliveries.
pub(super) fn limit(room: u64, queues: usize) -> u16 {
    u16::try_from(room.div_ceil(queues.max(2) as u64)).unwrap_or(u16::MAX)
}
