//! Tells a restarted worker from two workers with one hostname. An *incarnation* identifies a process: it is the start
//! time of celeriac's workers, and the process id of Python's.

use std::collections::{HashMap, HashSet, VecDeque};
use std::sync::Arc;

use celeriac_protocol::Event;

use crate::membership::member::{Member, start_time};

/// How many earlier incarnations of a hostname are remembered.
const MAX_EARLIER: usize = 8;

#[derive(Debug, Default)]
pub(super) struct DuplicateHostnames {
    /// The hostnames that were reported as duplicates.
    reported: HashSet<Arc<str>>,
    /// By hostname, the processes that restarts replaced while this worker leads. They should send no more events.
    earlier: HashMap<Arc<str>, VecDeque<u64>>,
}

impl DuplicateHostnames {
    /// Whether the sender of an event is a restart of the known member with its hostname, and not a duplicate. Start
    /// times decide if both have one; a member with a `node` id does. Process ids have no order, so any process counts
    /// as a restart unless this worker, as the leader, has seen it replaced.
    pub(super) fn is_successor(
        &self,
        event: &Event,
        sender: &Member,
        known: &Member,
        is_leader: bool,
    ) -> bool {
        if start_time(event).is_some() && known.node.is_some() {
            return sender.incarnation > known.incarnation;
        }
        let earlier = self.earlier.get(&known.hostname).filter(|_| is_leader);
        !earlier.is_some_and(|earlier| earlier.contains(&sender.incarnation))
    }

    /// A member is replaced by a new process.
    pub(super) fn on_restart(&mut self, replaced: &Member) {
        let earlier = self.earlier.entry(replaced.hostname.clone()).or_default();
        if earlier.len() >= MAX_EARLIER {
            earlier.pop_front();
        }
        earlier.push_back(replaced.incarnation);
    }

    /// Returns whether a duplicate is to be reported: once for each hostname.
    pub(super) fn report(&mut self, hostname: &Arc<str>) -> bool {
        self.reported.insert(hostname.clone())
    }

    /// The member with this hostname is gone.
    pub(super) fn forget(&mut self, hostname: &str) {
        self.reported.remove(hostname);
        self.earlier.remove(hostname);
    }

    /// This worker begins to lead.
    pub(super) fn on_claim(&mut self) {
        self.earlier = HashMap::new();
    }
}
