//! The workers that this one has heard with classic gossip, in which every worker hears all others. A *foreign* worker
//! is not celeriac's. Elections hold messages back while there is one, because Python's candidates need that.

use std::sync::Arc;

use celeriac_protocol::Event;
use lru::LruCache;

use crate::heart;
use crate::state::{Drift, Worker};

/// The other workers that were heard. At the limit, the one that was silent for longest makes room.
#[derive(Debug)]
pub(super) struct Members {
    limit: usize,
    workers: LruCache<Arc<str>, Member>,
    /// Counts the events, and so serves as a time that never runs backwards. A *moment* is a value of this counter.
    moment: u64,
    foreign: usize,
}

#[derive(Debug)]
struct Member {
    worker: Worker,
    joined: u64,
}

/// What an event changed.
#[derive(Debug)]
pub(super) struct Change {
    /// The member is new, or has announced that it is online.
    pub(super) joined: bool,
    /// Its clock differs from ours, and that was not reported yet.
    pub(super) drift: Option<Drift>,
    /// Another member was forgotten to make room.
    pub(super) crowded: bool,
}

impl Members {
    pub(super) fn new(limit: usize) -> Self {
        Members { limit, workers: LruCache::unbounded(), moment: 0, foreign: 0 }
    }

    /// Applies any `worker-*` event but `worker-offline`, which has waited in our queue for at most `lag`
    /// seconds.
    pub(super) fn update(&mut self, event: &Event, now: f64, lag: f64) -> Change {
        self.moment += 1;
        let moment = self.moment;
        let is_new = !self.workers.contains(&*event.hostname);
        let crowded = is_new && self.make_room();
        let hostname: Arc<str> = event.hostname.as_str().into();
        let member = self.workers.get_or_insert_mut(hostname.clone(), || {
            self.foreign += 1;
            Member { worker: Worker::new(hostname), joined: moment }
        });
        self.foreign -= usize::from(is_foreign(&member.worker));
        let drift = member.worker.update(event, now, lag);
        self.foreign += usize::from(is_foreign(&member.worker));
        let joined = is_new || event.subject() == "online";
        if joined {
            member.joined = moment;
        }
        Change { joined, drift, crowded }
    }

    pub(super) fn remove(&mut self, hostname: &str) -> Option<Worker> {
        let member = self.workers.pop(hostname)?;
        self.foreign -= usize::from(is_foreign(&member.worker));
        Some(member.worker)
    }

    /// Removes and returns the members whose heartbeats have stopped, except those that may return.
    pub(super) fn remove_dead(&mut self, now: f64, may_return: impl Fn(&Worker) -> bool) -> Vec<Worker> {
        let dead = self.iter().filter(|worker| !worker.alive(now) && !may_return(worker));
        let dead: Vec<_> = dead.map(|worker| worker.hostname.clone()).collect();
        dead.iter().filter_map(|hostname| self.remove(hostname)).collect()
    }

    /// The members; those heard last come first.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Worker> {
        self.workers.iter().map(|(_, member)| &member.worker)
    }

    pub(super) fn get(&self, hostname: &str) -> Option<&Worker> {
        self.workers.peek(hostname).map(|member| &member.worker)
    }

    pub(super) fn moment(&self) -> u64 {
        self.moment
    }

    /// Whether a worker has been a member since a moment.
    pub(super) fn was_there(&self, hostname: &str, moment: u64) -> bool {
        self.workers.peek(hostname).is_some_and(|member| member.joined <= moment)
    }

    /// The hostnames of those that have been members since a moment.
    pub(super) fn since(&self, moment: u64) -> impl Iterator<Item = &str> {
        self.workers
            .iter()
            .filter(move |(_, member)| member.joined <= moment)
            .map(|(hostname, _)| &**hostname)
    }

    /// Whether there is exactly one other worker, and it is foreign. Our candidacy in an election must not wait then.
    pub(super) fn is_one_foreign(&self) -> bool {
        self.workers.len() == 1 && self.foreign == 1
    }

    pub(super) fn are_all_celeriac(&self) -> bool {
        self.foreign == 0
    }

    /// Forgets the member that was silent for longest, if the limit is reached. Returns whether it has.
    fn make_room(&mut self) -> bool {
        if self.workers.len() < self.limit {
            return false;
        }
        let Some((_, oldest)) = self.workers.pop_lru() else { return false };
        self.foreign -= usize::from(is_foreign(&oldest.worker));
        true
    }
}

fn is_foreign(worker: &Worker) -> bool {
    worker.sw_ident.as_deref() != Some(heart::IDENT)
}
