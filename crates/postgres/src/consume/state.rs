//! The sessions of an owner. It decides what the next poll is and when it is due, and delivers the answers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use celeriac_broker::revocation::REVOKED_HEADER;
use celeriac_broker::{Delivery, Error, Event, Prefetch, Subscription};
use tokio::sync::mpsc;

use super::held::{Ended, Held, Place};
use super::pace::{Found, Pace};
use super::poll::{Answer, Claimed, End, Poll, Room};
use crate::row::{self, Outgoing};

/// The most messages that one poll takes from a queue.
const MAX_CLAIMED: usize = 512;
/// The most that it settles, so that no time limit of statements is reached.
const MAX_SETTLED: usize = 2048;
/// The longest time between two polls. The server renews a lease that is 1.5 s old.
const RENEWAL: Duration = Duration::from_millis(1600);
/// An empty poll that takes longer shows a server in trouble, as behind an old snapshot. The owner then rests.
const SLOW: Duration = Duration::from_millis(100);

pub(super) struct State {
    sessions: BTreeMap<u64, SessionState>,
    /// Only a worker acts on the flag of revoked tasks. Others could pass it on.
    is_worker: bool,
    listens: bool,
    /// The settlements that the server has yet to confirm, oldest first.
    unconfirmed: Vec<Settled>,
    /// How many settlements it has confirmed.
    confirmed: u64,
    last_id: u64,
    polled_at: Instant,
    rests_until: Instant,
}

pub(super) struct SessionState {
    pub held: Held,
    sources: Vec<Source>,
    inbox: Option<mpsc::UnboundedSender<Event>>,
}

struct Source {
    id: u64,
    queue: Arc<str>,
    no_ack: bool,
    pace: Pace,
}

struct Settled {
    /// The session and the tag, unless it was never delivered or has come from a lost session.
    delivery: Option<(u64, u64)>,
    id: i64,
    end: End,
}

/// A poll, and whom it is for.
pub(super) struct Round {
    pub poll: Poll,
    /// The session and the source of each queue.
    takers: Vec<(u64, u64)>,
    asked: Instant,
    /// Later sources may be missing in the answer's list of consumed queues.
    last_id: u64,
}

impl State {
    pub fn new(is_worker: bool, listens: bool, now: Instant) -> Self {
        let (sessions, unconfirmed) = (BTreeMap::new(), Vec::new());
        State {
            sessions,
            is_worker,
            listens,
            unconfirmed,
            confirmed: 0,
            last_id: 0,
            polled_at: now,
            rests_until: now,
        }
    }

    pub fn open(&mut self, prefetch: Prefetch, inbox: mpsc::UnboundedSender<Event>) -> u64 {
        self.last_id += 1;
        self.sessions.insert(
            self.last_id,
            SessionState { held: Held::new(prefetch), sources: Vec::new(), inbox: Some(inbox) },
        );
        self.last_id
    }

    pub fn session(&mut self, id: u64) -> Result<&mut SessionState, Error> {
        self.sessions.get_mut(&id).ok_or_else(|| Error::Lost("the session is closed".to_owned()))
    }

    pub fn subscribe(
        &mut self,
        session: u64,
        subscription: &Subscription,
        now: Instant,
    ) -> Result<(), Error> {
        self.last_id += 1;
        let (id, queue, no_ack) = (self.last_id, subscription.queue.as_str().into(), subscription.no_ack);
        self.session(session)?.sources.push(Source { id, queue, no_ack, pace: Pace::new(now) });
        Ok(())
    }

    /// Has the next poll settle rows, and returns the transient messages that have to be sent again.
    pub fn end(&mut self, session: u64, ended: Vec<Ended>) -> Vec<Outgoing> {
        let mut again = Vec::new();
        for Ended { tag, queue, place, returns } in ended {
            match place {
                Place::Row { id, fresh, .. } => {
                    let end =
                        if returns { fresh.map_or(End::Requeued, End::Fresh) } else { End::Acknowledged };
                    self.unconfirmed.push(Settled { delivery: Some((session, tag)), id, end });
                }
                Place::Here { envelope, body } if returns => {
                    again.push(Outgoing {
                        routing_key: queue.to_string(),
                        envelope,
                        body,
                        ..Outgoing::default()
                    });
                }
                _ => {}
            }
        }
        again
    }

    /// Has the next poll settle a row that belongs to no session.
    pub fn end_row(&mut self, id: i64, end: End) {
        self.unconfirmed.push(Settled { delivery: None, id, end });
    }

    /// Removes a session, requeues its rows, and returns its queues.
    pub fn close(&mut self, session: u64) -> Vec<Arc<str>> {
        let Some(mut closed) = self.sessions.remove(&session) else { return Vec::new() };
        self.end(session, closed.held.return_all());
        closed.sources.into_iter().map(|source| source.queue).collect()
    }

    pub fn close_all(&mut self) {
        Vec::from_iter(self.sessions.keys().copied())
            .into_iter()
            .for_each(|session| drop(self.close(session)));
    }

    /// Tells all sessions that they are lost. They keep their rows for [`rows_of`](Self::rows_of).
    pub fn lose(&mut self, reason: &Error) {
        for inbox in self.sessions.values_mut().filter_map(|session| session.inbox.take()) {
            let _ = inbox.send(Event::Lost(reason.clone())); // nobody reads it any more
        }
    }

    /// The ids of the rows that a session may still have, by tag.
    pub fn rows_of(&self, session: u64) -> BTreeMap<u64, i64> {
        let settled = self.unconfirmed.iter().filter_map(|settled| {
            settled.delivery.filter(|(of, _)| *of == session).map(|(_, tag)| (tag, settled.id))
        });
        settled
            .chain(self.sessions.get(&session).into_iter().flat_map(|session| session.held.rows()))
            .collect()
    }

    /// How many settlements there have been, and how many of them are confirmed.
    pub fn settlements(&self) -> (u64, u64) {
        (self.confirmed + self.unconfirmed.len() as u64, self.confirmed)
    }

    /// See [`Pace::wake`]. An empty name stands for all queues.
    pub fn wake(&mut self, queue: &str, now: Instant, quiet: Duration) {
        let sources = self.sessions.values_mut().flat_map(|session| &mut session.sources);
        sources
            .filter(|source| queue.is_empty() || *source.queue == *queue)
            .for_each(|source| source.pace.wake(now, quiet));
    }

    /// The poll that is due now, or else when one will be.
    pub fn next(&mut self, now: Instant) -> Result<Round, Instant> {
        let dues = self
            .sessions
            .values()
            .flat_map(|session| session.with_room().map(|(source, _)| source.pace.due()));
        let due = dues.fold(self.polled_at + RENEWAL, Instant::min).max(self.rests_until);
        if self.unconfirmed.is_empty() && due > now {
            return Err(due);
        }
        let ends = self
            .unconfirmed
            .iter()
            .take(MAX_SETTLED)
            .map(|settled| (settled.id, settled.end.clone()))
            .collect();
        let poll = Poll { ends, queues: Vec::new() };
        let mut round = Round { poll, takers: Vec::new(), asked: now, last_id: self.last_id };
        // After a pause, all queues go along, so that their timers stay together.
        let has_paused = now.saturating_duration_since(self.polled_at) >= SLOW;
        for (id, session) in &mut self.sessions {
            let has_settled =
                self.unconfirmed.iter().any(|settled| settled.delivery.is_some_and(|(of, _)| of == *id));
            session.join(*id, &mut round, |source| has_paused || has_settled || source.pace.due() <= now);
        }
        self.polled_at = now;
        Ok(round)
    }

    /// Delivers the answer to a poll.
    pub fn apply(&mut self, round: Round, answer: Answer, now: Instant) {
        let Round { poll, takers, asked, last_id } = round;
        self.confirmed += self.unconfirmed.drain(..poll.ends.len()).count() as u64;
        let took = now.saturating_duration_since(asked);
        if took >= SLOW
            && poll.ends.is_empty()
            && answer.queues.iter().all(|(messages, _)| messages.is_empty())
        {
            self.rests_until = asked + RENEWAL.min(4 * took);
        }
        let mut room = 0;
        for (((queue, allowed), taker), (messages, wait)) in poll.queues.iter().zip(takers).zip(answer.queues)
        {
            room = (if let Room::Own(own) = allowed { *own } else { room }).saturating_sub(messages.len());
            let found = match messages.last() {
                _ if room == 0 => Found::Enough,
                Some(Claimed { id: Some(_), .. }) => Found::Rows,
                Some(_) => Found::TransientMessages,
                None => Found::Nothing,
            };
            let sources =
                self.sessions.get_mut(&taker.0).into_iter().flat_map(|session| &mut session.sources);
            let no_ack = sources.into_iter().find(|source| source.id == taker.1).map(|source| {
                source.pace.polled(asked, found, wait, self.listens);
                source.no_ack
            });
            messages.into_iter().for_each(|message| self.deliver(taker.0, queue, no_ack, message));
        }
        if let Some(consumed) = answer.consumed {
            self.sessions.values_mut().for_each(|session| session.cancel_all_but(&consumed, last_id));
        }
    }

    /// Without `no_ack`, the subscription has ended meanwhile.
    fn deliver(&mut self, session: u64, queue: &Arc<str>, no_ack: Option<bool>, message: Claimed) {
        let Claimed { id, is_redelivered, added_headers, envelope: bytes, body } = message;
        let (Some(session), Some(no_ack)) = (self.sessions.get_mut(&session), no_ack) else {
            return id.into_iter().for_each(|id| self.end_row(id, End::Fresh("{}".to_owned())));
        };
        let mut envelope = row::read(bytes.clone(), body.clone(), added_headers.as_deref());
        if !self.is_worker && added_headers.is_some() {
            envelope.message.headers.remove(REVOKED_HEADER);
        }
        let place = match id {
            Some(id) => Place::Row { id, publication: envelope.delivery_tag, fresh: None },
            None => Place::Here { envelope: bytes, body },
        };
        let tag = session.held.add(queue, (!no_ack).then_some(place));
        session.send(Event::Delivery(Delivery {
            tag,
            redelivered: is_redelivered || envelope.redelivered,
            exchange: envelope.exchange,
            routing_key: envelope.routing_key,
            queue: queue.clone(),
            message: envelope.message,
        }));
        id.filter(|_| no_ack).into_iter().for_each(|id| self.end_row(id, End::Acknowledged));
    }
}

impl SessionState {
    pub fn consumes(&self, queue: &str) -> bool {
        self.sources.iter().any(|source| *source.queue == *queue)
    }

    pub fn unsubscribe(&mut self, queue: &str) {
        self.sources.retain(|source| *source.queue != *queue);
    }

    /// The sources that have room, and how much.
    fn with_room(&self) -> impl Iterator<Item = (&Source, usize)> {
        let room = |source: &Source| {
            if source.no_ack { MAX_CLAIMED } else { self.held.room(&source.queue).min(MAX_CLAIMED) }
        };
        self.sources.iter().map(move |source| (source, room(source))).filter(|(_, room)| *room > 0)
    }

    /// Adds its wanted sources to a poll. Another one comes first each time.
    fn join(&mut self, id: u64, round: &mut Round, is_wanted: impl Fn(&Source) -> bool) {
        let is_shared =
            |source: &Source| !source.no_ack && matches!(self.held.prefetch, Prefetch::Session(1..));
        let mut wanted: Vec<_> = self.with_room().filter(|(source, _)| is_wanted(source)).collect();
        wanted.sort_by_key(|(source, _)| is_shared(source));
        let mut follows = false;
        for (source, room) in &wanted {
            round
                .poll
                .queues
                .push((source.queue.clone(), if follows { Room::Rest } else { Room::Own(*room) }));
            round.takers.push((id, source.id));
            follows = is_shared(source);
        }
        if !wanted.is_empty() {
            self.sources.rotate_left(1);
        }
    }

    /// Ends the subscriptions up to `last_id` whose queues were deleted.
    fn cancel_all_but(&mut self, consumed: &[String], last_id: u64) {
        let is_gone = |source: &mut Source| {
            source.id <= last_id && !consumed.iter().any(|queue| **queue == *source.queue)
        };
        for source in self.sources.extract_if(.., is_gone).collect::<Vec<_>>() {
            self.send(Event::Cancelled { queue: source.queue.to_string() });
        }
    }

    fn send(&self, event: Event) {
        if let Some(inbox) = &self.inbox {
            let _ = inbox.send(event); // the session is about to close
        }
    }
}

#[cfg(test)]
mod tests;
