//! The store of a program's test. It follows tokio's clock, and serves the workers of one broker in one process.
//!
//! No reply gets lost here, and no operator comes. Each start scans all entries, of which a test has few.

mod entry;
mod lanes;
mod locks;
mod unique;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use tokio::time::Instant;

use self::entry::{Entry, Permit, Position};
use self::locks::Locks;
use super::backend::{Backend, Error, Sender};
use crate::exchange::{Backlog, CONSTANTS, Exchange, Hold, HoldState, Offer, Reply, Rule, Source, Verdict};
use crate::listing::{Listing, Query};

pub(super) struct Memory {
    epoch: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    now: f64,
    /// The time by which leases end.
    lease: f64,
    serial: u64,
    /// The name and the end of the lease of each client.
    clients: HashMap<String, (String, f64)>,
    rules: BTreeMap<Source, Rule>,
    entries: BTreeMap<Position, Entry>,
    /// The last start of each rate key, for each interval in microseconds.
    starts: HashMap<String, BTreeMap<u64, f64>>,
    locks: Locks,
}

impl Memory {
    pub(super) fn new() -> Self {
        Memory { epoch: Instant::now(), state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Backend for Memory {
    fn display_url(&self) -> &str {
        "memory://"
    }

    async fn exchange(&self, sender: Sender, request: Exchange) -> Result<Reply, Error> {
        let mut state = self.state();
        state.renew(&sender, self.epoch.elapsed().as_secs_f64());
        Ok(state.answer(&sender.id, request))
    }

    async fn list(&self, _: Query) -> Result<Listing, Error> {
        let state = self.state();
        let workers = state.clients.values().map(|(hostname, _)| hostname.clone()).collect();
        Ok(Listing { workers, backlogs: state.backlogs(), ..Listing::default() })
    }

    async fn adopted(&self, _: &str) -> Result<Option<String>, Error> {
        Ok(None)
    }

    async fn adopt(&self, _: &str, _: &str) -> Result<(), Error> {
        Ok(())
    }
}

impl State {
    fn renew(&mut self, sender: &Sender, now: f64) {
        let lease = self.lease + (now - self.now).min(CONSTANTS.max_step);
        (self.now, self.lease) = (now, lease);
        self.clients.insert(sender.id.clone(), (sender.hostname.clone(), lease + CONSTANTS.lease));
        let dead: Vec<_> = self.clients.extract_if(|_, (_, end)| *end <= lease).collect();
        dead.iter().for_each(|(client, _)| self.release_all(client, &[], HoldState::Requeued));
    }

    fn answer(&mut self, client: &str, request: Exchange) -> Reply {
        let Exchange { mut brokers, holds, is_complete, retries, mut wants, offers, room, leaves, .. } =
            request;
        if is_complete {
            self.release_all(client, &holds, HoldState::Returned);
        }
        let lost = holds.into_iter().filter(|hold| !self.report(hold)).map(|hold| hold.permit).collect();
        self.locks.note_retries(retries, self.now);
        self.rules.extend(wants.iter().map(|want| (want.source.clone(), want.rule)));
        let verdicts = offers.into_iter().map(|offer| self.store(offer)).collect();
        let taken = std::iter::from_fn(|| self.take_next(client, &mut wants)).take(room).collect();
        if leaves {
            self.release_all(client, &[], HoldState::Requeued);
            self.clients.remove(client);
        }
        brokers.truncate(1);
        let clients = u32::try_from(self.clients.len()).unwrap_or(u32::MAX);
        Reply { lost, verdicts, taken, backlogs: self.backlogs(), clients, brokers, ..Reply::default() }
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    fn running(&self) -> impl Iterator<Item = (Position, &Entry, &Permit)> {
        self.entries.iter().filter_map(|(position, entry)| Some((*position, entry, entry.permit.as_ref()?)))
    }

    /// Returns false if the client goes on with a permit that it has lost.
    fn report(&mut self, hold: &Hold) -> bool {
        let found = self.running().find(|(.., permit)| permit.id == hold.permit);
        let Some((position, ..)) = found else { return hold.state.is_final() };
        if hold.state.is_final() {
            self.release(position, hold.state);
        } else if let Some(permit) = self.entries.get_mut(&position).and_then(|entry| entry.permit.as_mut()) {
            permit.is_acknowledged |= hold.state == HoldState::Acknowledged;
        }
        true
    }

    fn release_all(&mut self, client: &str, kept: &[Hold], state: HoldState) {
        let is_left =
            |permit: &Permit| permit.client == client && kept.iter().all(|hold| hold.permit != permit.id);
        let left: Vec<_> =
            self.running().filter(|(.., permit)| is_left(permit)).map(|found| found.0).collect();
        left.into_iter().for_each(|position| self.release(position, state));
    }

    fn release(&mut self, position: Position, state: HoldState) {
        use HoldState::{HandedOver, Requeued, Returned, Skipped};
        let Some(mut entry) = self.entries.remove(&position) else { return };
        let Some(permit) = entry.permit.take() else { return };
        if matches!(state, Skipped | Returned | HandedOver) {
            self.refund(&entry.offer, &permit);
        }
        if matches!(state, Returned | Requeued | HandedOver) && !permit.is_acknowledged {
            entry.is_redelivered |= state != Returned;
            entry.expires.take_if(|_| state == HandedOver);
            self.entries.insert(position, entry);
        } else {
            self.locks.end(position, &entry, permit.started, state, self.now);
        }
    }

    fn store(&mut self, offer: Offer) -> Verdict {
        let is_same =
            |other: &Offer| other.delivery == offer.delivery || offer.is_redelivered && other.id == offer.id;
        if self.entries.values().any(|entry| is_same(&entry.offer)) {
            return Verdict::Stored;
        }
        let position = (offer.rank, self.next_serial());
        if !offer.keys.unique.is_empty() {
            if let Some(verdict) = self.judge(&offer) {
                return verdict;
            }
            self.locks.lock(&offer, position);
        }
        let neighbour = self.entries.values().find(|entry| entry.offer.keys.lane == offer.keys.lane);
        let entry = Entry {
            since: self.now,
            expires: offer.expires_in.map(|seconds| self.now + seconds),
            turn: neighbour.map_or(position.1, |entry| entry.turn),
            permit: None,
            is_redelivered: false,
            is_followed: false,
            offer,
        };
        self.entries.insert(position, entry);
        Verdict::Stored
    }

    fn backlogs(&self) -> Vec<Backlog> {
        let backlog = |(source, rule): (&Source, &Rule)| {
            let entries = || self.entries.values().filter(|entry| entry.offer.source == *source);
            entries().next()?;
            let due =
                self.unblocked().filter(|(_, entry, _)| entry.offer.source == *source).map(|(.., due)| due);
            Some(Backlog {
                source: source.clone(),
                broker: None,
                is_unserved: false,
                rule: *rule,
                waiting: entries().filter(|entry| entry.permit.is_none()).count() as u64,
                running: entries().filter(|entry| entry.permit.is_some()).count() as u64,
                due_in: due.min_by(f64::total_cmp).map(|due| (due - self.now).max(0.0)),
            })
        };
        self.rules.iter().filter_map(backlog).collect()
    }
}
