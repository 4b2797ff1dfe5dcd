//! A task's run, from its start to the commit of its end. The *origin* is the owner that has delivered the task. The
//! end goes to the worker's current owner, which may be the origin's heir.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

use async_trait::async_trait;
use celeriac_broker::commit::{Batch, Commits, End, Run, Start, Verdict};
use celeriac_broker::lock::lock;
use celeriac_broker::{Address, Error, Settlement};
use tokio_postgres::types::Type;
use uuid::Uuid;

use super::ends::{Ends, Head};
use super::held::{Held, Place};
use super::owner::{Owner, unanswered};
use super::runs::Facts;
use crate::link::{Parameter, column};
use crate::row::{self, Outgoing};
use crate::server::IO;
use crate::topology::lapsed;

/// Begins the runs of one session.
pub(super) struct SessionRuns {
    pub owner: Arc<Owner>,
    pub session: u64,
}

struct PostgresRun {
    origin: Arc<Owner>,
    /// The session and the tag of its delivery.
    delivery: Option<(u64, u64)>,
    facts: Arc<Facts>,
    /// The database needs no stop, because it has never heard of the start.
    is_withdrawn: AtomicBool,
    has_kept_message: AtomicBool,
    /// An attempt to commit has had no verdict.
    is_in_doubt: AtomicBool,
}

/// Frees a delivery's place in the prefetch count until it is dropped, so that the poll which commits an end also claims
/// the next task.
struct FreedPlace<'a> {
    run: &'a PostgresRun,
    is_acknowledged: bool,
}

impl Commits for SessionRuns {
    fn database(&self) -> &Arc<str> {
        &self.owner.server.target.database
    }

    fn begin(&self, tag: Option<u64>, mut start: Start) -> Arc<dyn Run> {
        // After a move of the broker, the store may have stayed behind.
        start.entry = start.entry.filter(|entry| {
            let here = self.owner.held_row(entry.row);
            here.is_some_and(|here| here.database == entry.database && here.schema == entry.schema)
        });
        let message =
            tag.and_then(|tag| match self.owner.state().session(self.session).ok()?.held.place(tag)? {
                Place::Row { id, .. } => Some(*id),
                _ => None,
            });
        let message = message.or(start.entry.as_ref().map(|entry| entry.row));
        let id = Uuid::new_v4().as_u64_pair().1.cast_signed();
        let facts = Arc::new(Facts { id, message, start, since: Instant::now() });
        self.owner.worker.change_runs(|runs| runs.start(&facts));
        Arc::new(PostgresRun {
            origin: self.owner.clone(),
            delivery: message.and(tag).map(|tag| (self.session, tag)),
            facts,
            is_withdrawn: AtomicBool::new(false),
            has_kept_message: AtomicBool::new(false),
            is_in_doubt: AtomicBool::new(false),
        })
    }
}

#[async_trait]
impl Run for PostgresRun {
    async fn commit(&self, end: &End) -> Result<Verdict, Error> {
        let mut batch = end.batch.clone();
        if end.has_failed {
            self.add_message(&mut batch);
        }
        row::ensure_fits(batch.size())?;
        if lock(&self.origin.worker.runs).withdraw(&self.facts) {
            self.is_withdrawn.store(true, Relaxed);
        }
        let current = self.origin.current();
        let head = self.head(end, current.as_deref().unwrap_or(&self.origin));
        self.is_in_doubt.store(true, Relaxed);
        let verdict = match current {
            Ok(owner) => self.commit_by_poll(&owner, &head, batch).await?,
            Err(reason) if head.is_held && head.permit.is_none() => return Err(reason),
            Err(_) => self.commit_alone(&head, batch).await?,
        };
        self.is_in_doubt.store(false, Relaxed);
        self.has_kept_message.fetch_or(end.has_failed && verdict == Verdict::Committed, Relaxed);
        Ok(verdict)
    }

    fn keep_failed(&self) {
        if !self.has_kept_message.swap(true, Relaxed) {
            self.origin.worker.change_runs(|runs| self.add_message(runs.later()));
        }
    }
}

impl PostgresRun {
    fn head(&self, end: &End, current: &Owner) -> Head {
        let Facts { id, message, start, since } = &*self.facts;
        let is_held = message.is_some() && !start.is_early;
        let entry = start.entry.as_ref().filter(|_| is_held);
        let (then, now) = (self.origin.marks(), current.marks());
        let after_failover = then.may_lack_commits(&now);
        // As for a carried row (`lost.rs`), a mere lapse is no outage that the task could have met.
        let met_outage =
            self.origin.life.link().is_err_and(|reason| reason != lapsed() || !then.is_same_start(&now));
        Head {
            id: row::text(start.task.id()),
            queue: start.task.queue().to_string(),
            age: since.elapsed().as_secs_f64(),
            message: *message,
            entry: entry.map(|entry| entry.id.clone()),
            permit: entry.map(|entry| entry.permit.clone()),
            receipt: message.unwrap_or(*id),
            is_held,
            acknowledges: is_held && end.acknowledges,
            is_in_doubt: self.is_in_doubt.load(Relaxed),
            has_failed: end.has_failed,
            may_be_spoiled: (end.has_failed && met_outage) || (end.may_have_sent && after_failover),
            after_failover,
        }
    }

    async fn commit_by_poll(&self, owner: &Owner, head: &Head, batch: Batch) -> Result<Verdict, Error> {
        let mut place = head.acknowledges.then(|| FreedPlace::new(self));
        let reply = owner.add_end(head, batch)?;
        let verdict = tokio::select! {
            biased;
            Ok(verdict) = reply => verdict?,
            reason = owner.life.ended() => return Err(unanswered(reason)),
        };
        if let Some(place) = &mut place {
            place.is_acknowledged = matches!(verdict, Verdict::Committed | Verdict::Repeated);
        }
        Ok(verdict)
    }

    /// A task that holds no message needs no owner. A worker that shuts down may never have another.
    async fn commit_alone(&self, head: &Head, batch: Batch) -> Result<Verdict, Error> {
        let (mut ends, server) = (Ends::default(), self.origin.server.clone());
        let reply = ends.add(head, batch)?;
        let load = ends.take(Batch::default);
        IO.run(async move {
            let (facts, bytes) = load.encode().unzip();
            let parameters: [Parameter<'_>; 2] = [(&facts, Type::TEXT), (&bytes, Type::BYTEA)];
            let answer =
                server.requests().await?.row("CALL @schema@.commit_ends($1, $2)", &parameters).await?;
            load.conclude(column(&answer, 0)?);
            Ok(())
        })
        .await?;
        reply.await.unwrap_or_else(|_| Err(Error::Lost("the server has no verdict".to_owned())))
    }

    /// Adds the write that keeps the message of a failed task, so that it can be sent to its queue again.
    fn add_message(&self, batch: &mut Batch) {
        let (task, order) = (&self.facts.start.task, self.origin.server.target.order);
        let added = Outgoing::new(&Address::queue(&**task.queue()), task.message(), order)
            .and_then(|message| message.into_write("failed", task.id()).add_to(batch));
        if let Err(error) = added {
            tracing::warn!("Cannot keep the message of the failed task {}: {error}", task.id());
        }
    }

    /// Changes what the session holds, if that is still open.
    fn with_held(&self, change: impl FnOnce(&mut Held, u64)) {
        if let Some((session, tag)) = self.delivery
            && let Ok(session) = self.origin.state().session(session)
        {
            change(&mut session.held, tag);
        }
    }
}

impl Drop for PostgresRun {
    fn drop(&mut self) {
        if !self.is_withdrawn.load(Relaxed) {
            self.origin.worker.change_runs(|runs| {
                if !runs.withdraw(&self.facts) {
                    runs.stop(&self.facts);
                }
            });
        }
    }
}

impl<'a> FreedPlace<'a> {
    fn new(run: &'a PostgresRun) -> Self {
        run.with_held(|held, _| held.count(run.facts.start.task.queue(), -1));
        FreedPlace { run, is_acknowledged: false }
    }
}

impl Drop for FreedPlace<'_> {
    fn drop(&mut self) {
        self.run.with_held(|held, tag| {
            held.count(self.run.facts.start.task.queue(), 1);
            // The row is deleted, so the worker's own acknowledgement needs no poll.
            if self.is_acknowledged {
                held.settle(&[Settlement::Ack(tag)]);
            }
        });
    }
}
