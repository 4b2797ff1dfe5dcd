//! Which entry starts next, and when its rate allows that.

use super::State;
use super::entry::{Entry, Permit, Position};
use crate::exchange::{CONSTANTS, Hold, HoldState, Offer, Rule, Taken, Want};

impl State {
    fn rule(&self, offer: &Offer) -> Rule {
        self.rules.get(&offer.source).copied().unwrap_or_default()
    }

    /// The entries that wait for no other task, each with the time from which its rate allows a start.
    pub(super) fn unblocked(&self) -> impl Iterator<Item = (Position, &Entry, f64)> {
        let running: Vec<_> = self.running().map(|(_, entry, _)| &entry.offer.keys).collect();
        self.entries.iter().filter(|(_, entry)| entry.permit.is_none()).filter_map(
            move |(position, entry)| {
                let (keys, Rule { concurrency, interval }) = (&entry.offer.keys, self.rule(&entry.offer));
                let permits = running.iter().filter(|other| other.lane == keys.lane).count();
                let has_runner =
                    !keys.unique.is_empty() && running.iter().any(|other| other.unique == keys.unique);
                let is_free = !has_runner && (concurrency == 0 || permits < concurrency as usize);
                is_free.then(|| (*position, entry, self.rate_due(&keys.rate, interval)))
            },
        )
    }

    /// If the tasks of a key have different rates, each keeps its own, and all together the fastest.
    fn rate_due(&self, rate: &str, interval: u64) -> f64 {
        let starts = self.starts.get(rate).filter(|_| interval > 0).into_iter().flatten();
        starts.map(|(other, last)| last + interval.min(*other) as f64 / 1e6).fold(0.0, f64::max)
    }

    /// Takes the entry whose turn it is among the wanted sources.
    pub(super) fn take_next(&mut self, client: &str, wants: &mut [Want]) -> Option<Taken> {
        let is_for = |want: &Want, entry: &Entry| want.count > 0 && want.source == entry.offer.source;
        let (position, entry, due) = self
            .unblocked()
            .filter(|(_, entry, due)| *due <= self.now && wants.iter().any(|want| is_for(want, entry)))
            .min_by_key(|((rank, _), entry, _)| (*rank, entry.turn))?;
        wants.iter_mut().find(|want| is_for(want, entry))?.count -= 1;
        let (now, Entry { since, expires, is_redelivered, .. }) = (self.now, entry);
        let (offer, since, is_redelivered) = (entry.offer.clone(), *since, *is_redelivered);
        if offer.keys.until_started || expires.is_some_and(|expires| expires <= now) {
            self.locks.unlock(position);
        }
        let (interval, start) = (self.rule(&offer).interval, due.max(now - CONSTANTS.catch_up).max(since));
        let charge = (interval > 0).then(|| {
            (start, self.starts.entry(offer.keys.rate.clone()).or_default().insert(interval, start))
        });
        let turn = self.next_serial();
        let lane = self.entries.values_mut().filter(|entry| entry.offer.keys.lane == offer.keys.lane);
        lane.for_each(|entry| entry.turn = turn);
        let id = format!("{client}:{turn}");
        let permit = Permit {
            id: id.clone(),
            client: client.to_owned(),
            started: now,
            is_acknowledged: false,
            charge,
        };
        self.entries.get_mut(&position)?.permit = Some(permit);
        Some(Taken {
            hold: Hold { permit: id, entry: offer.id, lane: offer.keys.lane, state: HoldState::Taken },
            source: offer.source,
            is_redelivered,
            waited: now - since + offer.age,
            message: offer.message,
        })
    }

    /// Takes back the start of an entry, unless another has followed.
    pub(super) fn refund(&mut self, offer: &Offer, permit: &Permit) {
        let interval = self.rule(offer).interval;
        if let Some((start, before)) = permit.charge
            && let Some(starts) = self.starts.get_mut(&offer.keys.rate)
            && starts.get(&interval) == Some(&start)
        {
            starts.remove(&interval);
            starts.extend(before.map(|before| (interval, before)));
        }
    }
}
