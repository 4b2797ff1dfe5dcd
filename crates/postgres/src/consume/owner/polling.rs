//! The background work of an owner, a connection that consumes: it polls, keeps its lease, and releases dead workers.
//!
//! A *poll* is one call that settles messages, takes new ones and renews the lease. Each answered call extends the
//! *claim*, the time for which the lease is certainly valid. Polls use one *link* (socket), and other requests another.

use std::time::{Duration, Instant};

use celeriac_broker::commit::Batch;
use celeriac_broker::lock::lock;
use celeriac_broker::presence::Presence;
use celeriac_broker::{ABANDONED_AT, Error};
use tokio::time::{sleep, sleep_until};
use tokio_postgres::types::Type;
use uuid::Uuid;

use super::{CLAIM, Owner, PROCESS, SLOW_POLL};
use crate::consume::ends::Load;
use crate::consume::lost::{Inheritance, release};
use crate::consume::poll::{Answer, Poll};
use crate::consume::wakeups::Wakeups;
use crate::link::{Link, Parameter};
use crate::topology::lapsed;

/// The pause after a poll that found the server out of disk space or memory, and the pause between two such warnings.
const FULL_PAUSE: Duration = Duration::from_secs(1);
const WARNING_PAUSE: Duration = Duration::from_secs(60);
/// The most dead owners that one poll releases.
const MAX_RELEASED: usize = 8;

/// What a poll commits. Without an answer, the starts and stops in it wait for the worker's next connection.
struct Unanswered<'a>(&'a Owner, Load);

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        self.0.worker.change_runs(|runs| runs.restore(std::mem::take(&mut self.1.runs)));
    }
}

impl Owner {
    /// Runs each poll that is due, and otherwise waits for a change or for a wakeup. A wakeup names a queue with new
    /// messages, and the `quiet` time for which no further wakeup comes. It returns only with an error.
    pub(super) async fn keep_polling(&self, link: &Link, mut wakeups: Wakeups) -> Result<(), Error> {
        let mut warned_at = None;
        loop {
            while let Some((queue, quiet)) = wakeups.arrived() {
                self.state().wake(&queue, Instant::now(), quiet);
            }
            let asked = Instant::now();
            let writes_due = self.writes_due(asked);
            let next = self.state().with_writes(writes_due).next(asked);
            match next {
                Ok(mut round) => {
                    self.is_polling.send_replace(true);
                    let mut load = Unanswered(self, lock(&self.ends).take(|| self.take_runs(asked)));
                    let mut answer = self.poll(link, &mut round.poll, &mut load.1, &mut warned_at).await?;
                    // The ends come first, because the worker counts the new deliveries against their places.
                    std::mem::take(&mut load.1).conclude(std::mem::take(&mut answer.obstacles));
                    self.claim.extend((asked + CLAIM).into());
                    // A renewal also tells whether commits wait for a standby. `lost.rs` needs that after a failover.
                    if let Some(is_replicated) = answer.is_replicated {
                        lock(&self.marks).is_replicated = is_replicated;
                    }
                    let suspects = std::mem::take(&mut answer.suspects);
                    self.state().apply(round, answer, Instant::now());
                    self.is_polling.send_replace(false);
                    release_dead(link, suspects).await?;
                }
                // No poll is due before this time.
                Err(due) => tokio::select! {
                    () = self.changed.notified() => {}
                    () = self.worker.has_runs.notified(), if self.terms.is_some() => {}
                    () = sleep_until(due.into()) => {}
                    (queue, quiet) = wakeups.next() => self.state().wake(&queue, Instant::now(), quiet),
                },
            }
        }
    }

    /// When the ends or the runs of tasks need a poll.
    fn writes_due(&self, now: Instant) -> Option<Instant> {
        if lock(&self.ends).is_empty() {
            self.terms.and_then(|_| lock(&self.worker.runs).due())
        } else {
            Some(now)
        }
    }

    fn take_runs(&self, now: Instant) -> Batch {
        self.terms.map(|_| lock(&self.worker.runs).take(&PROCESS.0, now)).unwrap_or_default()
    }

    /// Writes the last stops of a worker that leaves. Its early tasks would look lost otherwise.
    pub(super) async fn flush_runs(&self) -> Result<(), Error> {
        if self.terms.is_some() {
            self.drained().await?;
        }
        let runs = self.take_runs(Instant::now());
        if !runs.is_empty() {
            let (facts, bytes) = (runs.facts(), runs.bytes());
            let parameters: [Parameter<'_>; 2] = [(&facts, Type::TEXT), (&bytes, Type::BYTEA)];
            self.life.link()?.rows("CALL @schema@.store_all($1, $2)", &parameters).await?;
        }
        Ok(())
    }

    /// Renews the lease on the link for requests after each pause, until it has lapsed.
    pub(super) async fn keep_renewing(&self, pause: Duration) -> Error {
        loop {
            sleep(pause).await;
            let asked = Instant::now();
            let renewing =
                async { self.life.link()?.value("CALL @schema@.renew($1)", &[(&self.id, Type::INT8)]).await };
            match renewing.await {
                Ok(true) => self.claim.extend((asked + CLAIM).into()),
                Ok(false) => return lapsed(),
                // The error needs no handling here: a broken link ends the connection, and polls report other errors.
                Err(error) => tracing::debug!("cannot renew the lease: {error}"),
            }
        }
    }

    /// Calls [`mark_abandoned`] after each pause if this is a worker, which is an owner with `terms`. After a failure,
    /// the next call can still be in time.
    pub(super) async fn keep_marking(&self, pause: Duration) -> ! {
        loop {
            sleep(pause).await;
            if let Some(link) = self.terms.and_then(|_| self.life.link().ok()) {
                let _ = mark_abandoned(&link, None).await;
            }
        }
    }

    /// Runs a poll, and renews the lease on the other link if it is slow. If the server lacks space, reconnecting would
    /// not help. The poll is then repeated with only its settlements, which need no space.
    async fn poll(
        &self,
        link: &Link,
        poll: &mut Poll,
        load: &mut Load,
        warned_at: &mut Option<Instant>,
    ) -> Result<Answer, Error> {
        loop {
            let answer = tokio::select! {
                biased;
                answer = poll.call(link, self.id, load) => answer,
                reason = self.keep_renewing(SLOW_POLL) => Err(reason),
            };
            let reason = match answer {
                Err(Error::Storage(reason)) => reason,
                Err(error @ Error::NotAccepted(_)) if !load.is_empty() => {
                    lock(&self.ends).isolate(load, error);
                    continue;
                }
                answer => return answer,
            };
            if warned_at.is_none_or(|at| at.elapsed() >= WARNING_PAUSE) {
                tracing::error!(
                    "PostgreSQL has no room, so the tasks stay in their queues for now: {reason}"
                );
                *warned_at = Some(Instant::now());
            }
            poll.queues.clear();
            sleep(FULL_PAUSE).await;
        }
    }
}

/// Ends the silent owners of this machine whose processes are certainly gone. `suspects` has their ids and the names of
/// their processes. A living process binds a socket of its name, so being able to claim that name proves its death.
async fn release_dead(link: &Link, suspects: Vec<(i64, String)>) -> Result<(), Error> {
    // All workers of the machine get the same list, so each takes a few, from a random start.
    let start = Uuid::new_v4().as_u128() as usize % suspects.len().max(1);
    let in_turn = suspects.iter().cycle().skip(start).take(suspects.len());
    let dead: Vec<_> =
        in_turn.filter(|(_, process)| Presence::claim(process).is_some()).take(MAX_RELEASED).collect();
    for (owner, _) in dead {
        if mark_abandoned(link, Some(*owner)).await.is_ok()
            && let (count @ 1.., _) = release(link, *owner, &Inheritance::default()).await?
        {
            tracing::warn!(
                "A worker of this machine is gone: {count} messages that it held are back in their queues"
            );
        }
    }
    Ok(())
}

/// Adds the header [`ABANDONED_AT`] to the tasks of the owner that is `gone`, and of those about to count as lost. By
/// that header, the next worker tells a dead worker's tasks from those that a living one has returned.
async fn mark_abandoned(link: &Link, gone: Option<i64>) -> Result<(), Error> {
    let sql = "CALL @schema@.mark_abandoned($1, $2)";
    let marked = link.rows(sql, &[(&ABANDONED_AT, Type::TEXT), (&gone, Type::INT8)]).await;
    marked.map(drop).inspect_err(|error| tracing::debug!("cannot mark the tasks of dead workers: {error}"))
}
