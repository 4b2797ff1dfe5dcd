//! The trait [`Session`] on PostgreSQL. A session's data is a part of the state of its *owner*, the connection that
//! consumes. A settlement changes that state, and waits until the owner's next poll of the server has carried it out.
//! A delivered task stays in a row of the database until then, whereas a transient message exists only in memory.

use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use celeriac_broker::commit::Commits;
use celeriac_broker::parts::{Leases, Polling};
use celeriac_broker::{
    AskUnsettled, Claim, Error, HeldRow, Inbox, Prefetch, Session, Settlement, Subscription,
};
use celeriac_protocol::Map;
use tokio::sync::mpsc;
use tokio_postgres::types::Type;

use super::held::Place;
use super::owner::Owner;
use super::run::SessionRuns;
use crate::link::Parameter;
use crate::server::IO;
use crate::{row, topology};

/// A handle to a session, which closes when the handle is dropped.
pub(crate) struct PostgresSession(Handle);

/// A clone carries out a call on the transport's runtime, so the call ends even if its caller gives up.
#[derive(Clone)]
struct Handle {
    owner: Arc<Owner>,
    id: u64,
}

impl PostgresSession {
    pub(crate) fn open(owner: Arc<Owner>, prefetch: Prefetch) -> Result<(Self, Inbox), Error> {
        let (sender, inbox) = mpsc::unbounded_channel();
        let id = owner.change(|state| Ok(state.open(prefetch, sender)))?;
        Ok((PostgresSession(Handle { owner, id }), inbox))
    }

    /// Settles deliveries, and sets the prefetch limit if one is given. `state.end` returns the requeued transient
    /// messages, which are sent anew. `confirmed` waits until the server has settled the rows.
    async fn settle_with(&self, settlements: &[Settlement], limit: Option<Prefetch>) -> Result<(), Error> {
        let Handle { owner, id } = &self.0;
        let (has_rows, resends) = owner.change(|state| {
            let held = &mut state.session(*id)?.held;
            held.prefetch = limit.unwrap_or(held.prefetch);
            let ended = held.settle(settlements);
            Ok((ended.iter().any(|ended| matches!(ended.place, Place::Row { .. })), state.end(*id, ended)))
        })?;
        for message in resends {
            let sending = owner.life.outbox()?.send(message);
            sending.await?;
        }
        if has_rows { owner.confirmed().await } else { Ok(()) }
    }
}

impl Handle {
    async fn subscribe(self, subscription: Subscription) -> Result<(), Error> {
        let (Handle { owner, id }, queue) = (&self, &subscription.queue);
        let _one_at_a_time = owner.subscribing.lock().await;
        if owner.change(|state| Ok(state.session(*id)?.sources.has(queue)))? {
            return Ok(());
        }
        let parameters: [Parameter<'_>; 4] = [
            (&owner.id, Type::INT8),
            (&id.cast_signed(), Type::INT8),
            (queue, Type::TEXT),
            (&subscription.exclusive, Type::BOOL),
        ];
        let sql = "CALL @schema@.subscribe($1, $2, $3, $4)";
        topology::outcome(&*owner.life.link()?, sql, &parameters, queue, /* exchange */ "").await?;
        owner.change(|state| state.subscribe(*id, &subscription, Instant::now()))
    }

    async fn unsubscribe(self, queue: String) -> Result<(), Error> {
        let _one_at_a_time = self.owner.subscribing.lock().await;
        self.owner.change(|state| state.session(self.id).map(|session| session.sources.remove(&queue)))?;
        self.remove_consumer(&queue).await
    }

    async fn close(self) -> Result<(), Error> {
        let _one_at_a_time = self.owner.subscribing.lock().await;
        let queues = self.owner.change(|state| Ok(state.close(self.id)))?;
        self.owner.drained().await?; // until the current poll has ended, and all is settled
        for queue in queues {
            self.remove_consumer(&queue).await?;
        }
        Ok(())
    }

    async fn remove_consumer(&self, queue: &str) -> Result<(), Error> {
        let parameters: [Parameter<'_>; 3] =
            [(&self.owner.id, Type::INT8), (&self.id.cast_signed(), Type::INT8), (&queue, Type::TEXT)];
        self.owner.life.link()?.rows("CALL @schema@.unsubscribe($1, $2, $3)", &parameters).await.map(drop)
    }
}

#[async_trait]
impl Session for PostgresSession {
    async fn subscribe(&self, subscription: &Subscription) -> Result<(), Error> {
        if subscription.offset.is_some() {
            return Err(Error::Unsupported { transport: "postgresql", what: "start at an offset" });
        }
        IO.run(self.0.clone().subscribe(subscription.clone())).await
    }

    async fn unsubscribe(&self, queue: &str) -> Result<(), Error> {
        IO.run(self.0.clone().unsubscribe(queue.to_owned())).await
    }

    async fn set_prefetch(&self, prefetch: Prefetch) -> Result<(), Error> {
        self.settle_with(&[], Some(prefetch)).await
    }

    async fn exempt_from_prefetch(&self, changes: &[(Arc<str>, isize)]) -> Result<bool, Error> {
        self.0.owner.change(|state| {
            let held = &mut state.session(self.0.id)?.held;
            // `held` counts the deliveries that are not exempt, so the sign is reversed.
            changes.iter().for_each(|(queue, change)| held.count(queue, change.saturating_neg()));
            Ok(true)
        })
    }

    async fn settle(&self, settlements: &[Settlement]) -> Result<(), Error> {
        self.settle_with(settlements, None).await
    }

    /// True although `settle` awaits the server: a settlement is not written while a poll is under way, so a task that
    /// needs its acknowledgement sent must wait until `settle` returns.
    fn settles_without_round_trip(&self) -> bool {
        true
    }

    async fn settle_within(&self, settlements: &[Settlement], limit: Prefetch) -> Result<(), Error> {
        self.settle_with(settlements, Some(limit)).await
    }

    fn polling(&self) -> Option<&dyn Polling> {
        Some(self)
    }

    /// The time until which the owner's lease is certainly valid.
    fn claim(&self) -> Option<Arc<Claim>> {
        Some(self.0.owner.claim.clone())
    }

    fn leases(&self) -> Option<&dyn Leases> {
        Some(self)
    }

    async fn close(&self) {
        let _ = IO.run(self.0.clone().close()).await; // its rows return with those of its owner
    }
}

impl Polling for PostgresSession {
    /// While this is on, the session takes no messages, so that other consumers get those that it returns.
    fn stand_back(&self, is_on: bool) {
        let Handle { owner, id } = &self.0;
        // A closed session fails the next call.
        let _ = owner.change(|state| state.session(*id).map(|session| session.held.stands_back = is_on));
    }

    /// Makes a requeue of this delivery add `header` instead of marking it as redelivered. Returns whether it will.
    fn keep_fresh(&self, tag: u64, header: Option<(&'static str, u32)>) -> bool {
        let mut state = self.0.owner.state();
        let Ok(Some(Place::Row { fresh, .. })) =
            state.session(self.0.id).map(|session| session.held.place(tag))
        else {
            return false;
        };
        *fresh = row::json(&Map::from_iter(header.map(|(name, value)| (name, value.into()))).into());
        fresh.is_some()
    }

    /// Nothing to do: tasks with an ETA wait in the database, where they delay no other message.
    fn pass_countdowns(&self) {}
}

impl Leases for PostgresSession {
    /// The unique id that the sender has given the message.
    fn publication(&self, tag: u64) -> Option<String> {
        match self.0.owner.state().session(self.0.id).ok()?.held.place(tag)? {
            Place::Row { publication, .. } => Some(publication.clone()).filter(|id| !id.is_empty()),
            _ => None,
        }
    }

    fn held_row(&self, tag: u64) -> Option<HeldRow> {
        let owner = &self.0.owner;
        let Place::Row { id, .. } = *owner.state().session(self.0.id).ok()?.held.place(tag)? else {
            return None;
        };
        owner.held_row(id)
    }

    fn commits(&self) -> Option<Arc<dyn Commits>> {
        Some(Arc::new(SessionRuns { owner: self.0.owner.clone(), session: self.0.id }))
    }

    /// A standby may lack the last commits.
    fn may_roll_back(&self) -> bool {
        true
    }

    /// Leaves the deliveries of a lost session to the worker's next connection.
    fn hand_over(&self, unsettled: AskUnsettled) {
        self.0.owner.hand_over(self.0.id, unsettled);
    }

    fn find_vanished(&self, _: Vec<u64>) -> Option<tokio::sync::oneshot::Receiver<Vec<u64>>> {
        None
    }
}

impl Drop for PostgresSession {
    fn drop(&mut self) {
        if let Ok(runtime) = IO.handle() {
            runtime.spawn(self.0.clone().close());
        }
    }
}
