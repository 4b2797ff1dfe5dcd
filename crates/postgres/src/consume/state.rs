//! The sessions of an *owner*, a connection that consumes, without any I/O. [`State::next`] plans a *poll*, the one
//! call that settles messages, takes new ones and renews the lease. [`State::apply`] delivers its answer.
//!
//! A *source* is a session's subscription to a queue, and its *inbox* is the channel that gets its deliveries. A task
//! stays in a *row* until it is settled, whereas a *transient* message, such as an event, is deleted on delivery.
//!
//! | a poll is due | when |
//! |---|---|
//! | at once | a settlement or the end of a task waits for the server |
//! | by the pace of a queue (`pace.rs`) | its session has room, and the owner does not rest after a [`SLOW`] poll |
//! | after [`RENEWAL`] | nothing else has caused one, so that the lease is renewed |

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use celeriac_broker::revocation::REVOKED_HEADER;
use celeriac_broker::{Delivery, Error, Event, Prefetch, Subscription};
use tokio::sync::mpsc;

use super::held::{Ended, Held, Place};
use super::pace::Found;
use super::poll::{Answer, Claimed, End, Poll, Room};
use super::sources::{Sources, Strategy};
use crate::row::{self, Outgoing};

/// The most that one poll settles, so that no time limit of statements is reached.
const MAX_SETTLED: usize = 2048;
/// The longest time between two polls. The server renews a lease that is 1.5 s old.
const RENEWAL: Duration = Duration::from_millis(1600);
/// An empty poll that takes longer shows a server in trouble, as when an old snapshot keeps dead rows. The owner then
/// rests for four times that poll's duration, or [`RENEWAL`] at most. Meanwhile only a settlement causes a poll.
const SLOW: Duration = Duration::from_millis(100);

pub(super) struct State {
    sessions: BTreeMap<u64, SessionState>,
    /// The server marks revoked tasks by a header. It is removed for consumers other than workers, who might resend it.
    is_worker: bool,
    /// Whether the owner gets PostgreSQL's notifications of new messages, so that it can poll less often.
    listens: bool,
    strategy: Strategy,
    /// The settlements that the server has yet to confirm, oldest first.
    unconfirmed: Vec<Settled>,
    /// How many settlements it has confirmed.
    confirmed: u64,
    /// Sessions and sources get their ids from this one counter.
    last_id: u64,
    polled_at: Instant,
    rests_until: Instant,
    /// When a poll has to commit the ends or the runs of tasks.
    writes_due: Option<Instant>,
}

pub(super) struct SessionState {
    pub held: Held,
    pub sources: Sources,
    inbox: Option<mpsc::UnboundedSender<Event>>,
}

struct Settled {
    /// The session and the tag, unless it was never delivered or has come from a lost session.
    delivery: Option<(u64, u64)>,
    id: i64,
    end: End,
}

pub(super) struct Round {
    pub poll: Poll,
    /// The ids of the session and of the source, for each queue of the poll.
    takers: Vec<(u64, u64)>,
    asked: Instant,
    /// The highest id when the poll began. Newer sources may be missing in the answer's list of consumed queues.
    last_id: u64,
}

impl State {
    pub(super) fn new(is_worker: bool, listens: bool, strategy: Strategy, now: Instant) -> Self {
        let (sessions, unconfirmed) = (BTreeMap::new(), Vec::new());
        State {
            sessions,
            is_worker,
            listens,
            strategy,
            unconfirmed,
            confirmed: 0,
            last_id: 0,
            polled_at: now,
            rests_until: now,
            writes_due: None,
        }
    }

    pub(super) fn open(&mut self, prefetch: Prefetch, inbox: mpsc::UnboundedSender<Event>) -> u64 {
        self.last_id += 1;
        let (held, sources) = (Held::new(prefetch), Sources::new(self.strategy));
        self.sessions.insert(self.last_id, SessionState { held, sources, inbox: Some(inbox) });
        self.last_id
    }

    pub(super) fn session(&mut self, id: u64) -> Result<&mut SessionState, Error> {
        self.sessions.get_mut(&id).ok_or_else(|| Error::Lost("the session is closed".to_owned()))
    }

    pub(super) fn subscribe(
        &mut self,
        session: u64,
        subscription: &Subscription,
        now: Instant,
    ) -> Result<(), Error> {
        self.last_id += 1;
        let id = self.last_id;
        self.session(session)?.sources.add(id, subscription, now);
        Ok(())
    }

    /// Has the next poll settle rows, and returns the transient messages that have to be sent again.
    pub(super) fn end(&mut self, session: u64, ended: Vec<Ended>) -> Vec<Outgoing> {
        let mut again = Vec::new();
        for Ended { tag, queue, place, returns } in ended {
            match place {
                // With `fresh`, a JSON object of headers to add, the row returns without counting as redelivered.
                Place::Row { id, fresh, .. } => {
                    let end =
                        if returns { fresh.map_or(End::Requeued, End::Fresh) } else { End::Acknowledged };
                    self.unconfirmed.push(Settled { delivery: Some((session, tag)), id, end });
                }
                // `Here` is a transient message, which only this process has.
                Place::Here { envelope, body } if returns => {
                    again.push(Outgoing::again(&queue, envelope, body))
                }
                _ => {}
            }
        }
        again
    }

    /// Has the next poll settle a row that belongs to no session.
    pub(super) fn end_row(&mut self, id: i64, end: End) {
        self.unconfirmed.push(Settled { delivery: None, id, end });
    }

    /// Removes a session, requeues its rows, and returns its queues.
    pub(super) fn close(&mut self, session: u64) -> Vec<Arc<str>> {
        let Some(mut closed) = self.sessions.remove(&session) else { return Vec::new() };
        self.end(session, closed.held.return_all());
        closed.sources.into_queues()
    }

    pub(super) fn close_all(&mut self) {
        while let Some(&session) = self.sessions.keys().next() {
            self.close(session);
        }
    }

    /// Tells all sessions that they are lost. They keep their rows for [`rows_of`](Self::rows_of).
    pub(super) fn lose(&mut self, reason: &Error) {
        for inbox in self.sessions.values_mut().filter_map(|session| session.inbox.take()) {
            let _ = inbox.send(Event::Lost(reason.clone())); // nobody reads it any more
        }
    }

    /// The ids of the rows that a session may still have, by tag.
    pub(super) fn rows_of(&self, session: u64) -> BTreeMap<u64, i64> {
        let settled = self.unconfirmed.iter().filter_map(|settled| {
            settled.delivery.filter(|(of, _)| *of == session).map(|(_, tag)| (tag, settled.id))
        });
        settled
            .chain(self.sessions.get(&session).into_iter().flat_map(|session| session.held.rows()))
            .collect()
    }

    /// How many settlements there have been, and how many of them are confirmed.
    pub(super) fn settlements(&self) -> (u64, u64) {
        (self.confirmed + self.unconfirmed.len() as u64, self.confirmed)
    }

    /// Makes a queue with new messages due at once. See [`Sources::wake`].
    pub(super) fn wake(&mut self, queue: &str, now: Instant, quiet: Duration) {
        self.sessions.values_mut().for_each(|session| session.sources.wake(queue, now, quiet));
    }

    pub(super) fn with_writes(&mut self, due: Option<Instant>) -> &mut Self {
        self.writes_due = due;
        self
    }

    /// The poll that is due now, or else when one will be.
    pub(super) fn next(&mut self, now: Instant) -> Result<Round, Instant> {
        let earliest = |due, session: &SessionState| session.sources.due(&session.held, due);
        let due = self.sessions.values().fold(self.polled_at + RENEWAL, earliest).max(self.rests_until);
        let has_writes = self.writes_due.is_some_and(|due| due <= now);
        if self.unconfirmed.is_empty() && !has_writes && due > now {
            return Err(self.writes_due.map_or(due, |writes| writes.min(due)));
        }
        let ends = self.unconfirmed.iter().take(MAX_SETTLED).map(|settled| (settled.id, settled.end.clone()));
        let poll = Poll { ends: ends.collect(), queues: Vec::new() };
        let mut round = Round { poll, takers: Vec::new(), asked: now, last_id: self.last_id };
        for (id, session) in &self.sessions {
            let has_settled = has_writes
                || self.unconfirmed.iter().any(|settled| settled.delivery.is_some_and(|(of, _)| of == *id));
            for (source, room) in session.sources.wanted(&session.held, has_settled, now) {
                round.poll.queues.push((source.queue.clone(), room));
                round.takers.push((*id, source.id));
            }
        }
        self.polled_at = now;
        Ok(round)
    }

    pub(super) fn apply(&mut self, round: Round, answer: Answer, now: Instant) {
        let Round { poll, takers, asked, last_id } = round;
        self.confirmed += self.unconfirmed.drain(..poll.ends.len()).count() as u64;
        let took = now.saturating_duration_since(asked);
        let was_empty = poll.ends.is_empty()
            && answer.obstacles.is_empty()
            && answer.queues.iter().all(|(messages, _)| messages.is_empty());
        if was_empty && took >= SLOW {
            self.rests_until = asked + RENEWAL.min(4 * took);
        }
        let found = findings(&poll, &answer);
        let (requests, answers) = (poll.queues.iter().zip(takers), answer.queues.into_iter().zip(found));
        for (((queue, _), (session, source)), ((messages, wait), found)) in requests.zip(answers) {
            let taker = self.sessions.get_mut(&session).and_then(|session| session.sources.find(source));
            let Some(taker) = taker else {
                // The subscription has ended during the poll, so its rows return as undelivered, with no headers added.
                for id in messages.iter().filter_map(|message| message.id) {
                    self.end_row(id, End::Fresh("{}".to_owned()));
                }
                continue;
            };
            taker.pace.polled(asked, found, wait, self.listens);
            let (no_ack, has_tasks) = (taker.no_ack, messages.iter().any(|message| message.id.is_some()));
            if has_tasks && let Some(session) = self.sessions.get_mut(&session) {
                session.sources.note_tasks(source, now); // lets the other queues go first next time
            }
            messages.into_iter().for_each(|message| self.deliver(session, queue, no_ack, message));
        }
        // A queue that the server does not list as consumed has been deleted.
        if let Some(consumed) = answer.consumed.map(HashSet::from_iter) {
            for session in self.sessions.values_mut() {
                let deleted = session.sources.keep_only(&consumed, last_id);
                deleted.iter().for_each(|queue| session.send(Event::Cancelled { queue: queue.to_string() }));
            }
        }
    }

    fn deliver(&mut self, session: u64, queue: &Arc<str>, no_ack: bool, message: Claimed) {
        let Claimed { id, is_redelivered, added_headers, envelope: bytes, body } = message;
        let Some(session) = self.sessions.get_mut(&session) else { return };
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
        if no_ack && let Some(id) = id {
            self.end_row(id, End::Acknowledged);
        }
    }
}

impl SessionState {
    fn send(&self, event: Event) {
        if let Some(inbox) = &self.inbox {
            let _ = inbox.send(event); // the session is about to close
        }
    }
}

/// What a poll has found in each of its queues. A queue that leaves no room counts as `Enough`, even if earlier queues
/// used up the shared room and it gave nothing, because it may have more.
fn findings(poll: &Poll, answer: &Answer) -> Vec<Found> {
    let mut left = 0;
    let finding = |((_, room), (messages, _)): (&(_, Room), &(Vec<Claimed>, _))| {
        let available = match *room {
            Room::Own(own) => own,
            Room::Rest => left,
        };
        left = available.saturating_sub(messages.len());
        match messages.last() {
            _ if left == 0 => Found::Enough,
            Some(Claimed { id: Some(_), .. }) => Found::Rows,
            Some(_) => Found::TransientMessages,
            None => Found::Nothing,
        }
    };
    poll.queues.iter().zip(&answer.queues).map(finding).collect()
}

#[cfg(test)]
mod tests;
