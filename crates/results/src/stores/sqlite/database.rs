//! The thread that accesses the file. It handles the requests of the store in batches.
//!
//! While somebody waits for results, it also polls the table for new rows, whichever process has written them.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use rusqlite::{Connection, OptionalExtension, TransactionBehavior, params};
use tokio::sync::oneshot;

use super::chords::{self, Answer, Operation, Times};
use crate::chord::{CHORD_CLAIM, Claim};
use crate::waiters::{Notice, Waiters};

const BATCH_SIZE: usize = 2048;
/// The maximum number of expired results that one transaction deletes.
const SWEEP_SIZE: usize = 1_000;
/// The interval between two deletions of expired results. They only happen when results are written.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The limits of the interval between two polls. It is short after new results, and doubles after each poll without.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(5);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) type Reply<T> = oneshot::Sender<Result<T, String>>;

pub(super) enum Request {
    /// The answer says whether the caller may call the body of a chord. Other writes get [`Claim::Needless`].
    Write(Write, Reply<Answer>),
    /// Reads the result of the task with this id.
    Read(String, Reply<Option<Vec<u8>>>),
    Close(Reply<()>),
}

pub(super) enum Write {
    Store { id: String, state: String, meta: Bytes, expires: Option<Duration> },
    Forget { id: String },
    Chord { group: String, operation: Operation, expires: Option<Duration> },
}

#[derive(Default)]
struct Batch {
    writes: Vec<(Write, Reply<Answer>)>,
    reads: Vec<(String, Reply<Option<Vec<u8>>>)>,
    closing: Option<Reply<()>>,
}

impl Batch {
    /// Takes as many requests as fit.
    fn add(&mut self, requests: impl Iterator<Item = Request>) {
        for request in requests.take(BATCH_SIZE - self.writes.len() - self.reads.len()) {
            match request {
                Request::Write(write, reply) => self.writes.push((write, reply)),
                Request::Read(id, reply) => self.reads.push((id, reply)),
                Request::Close(reply) => self.closing = Some(reply),
            }
        }
    }
}

pub(super) struct Database {
    connection: Connection,
    waiters: Arc<Waiters>,
    /// The `seq` of the newest row that the waiters were notified of; `None` while nobody waits. Each write of a result
    /// gives its row a higher `seq`.
    last_seen: Option<i64>,
    poll_interval: Duration,
    next_sweep: Instant,
}

impl Database {
    pub(super) fn new(connection: Connection, waiters: Arc<Waiters>) -> Self {
        Database {
            connection,
            waiters,
            last_seen: None,
            poll_interval: MIN_POLL_INTERVAL,
            next_sweep: Instant::now(),
        }
    }

    /// Handles requests until the store is closed or dropped.
    pub(super) fn run(mut self, requests: &Receiver<Request>) {
        let mut next_poll = Instant::now();
        loop {
            // While nobody waits for a result, no poll is due, so the thread sleeps until the next request.
            let first = if self.last_seen.is_none() && self.waiters.is_empty() {
                requests.recv().map_err(|_| RecvTimeoutError::Disconnected)
            } else {
                requests.recv_timeout(next_poll.saturating_duration_since(Instant::now()))
            };
            let mut batch = Batch::default();
            match first {
                Ok(first) => batch.add(std::iter::once(first).chain(requests.try_iter())),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
            let has_written = !batch.writes.is_empty();
            if has_written {
                self.write(&mut batch, requests);
            }
            // A poll follows each write, the first waiter's arrival, and the interval. It comes before the reads, so
            // that the next poll finds every result that those reads have missed.
            if has_written || self.last_seen.is_none() || Instant::now() >= next_poll {
                self.poll();
                next_poll = Instant::now() + self.poll_interval;
            }
            for (id, reply) in batch.reads {
                let _ = reply.send(self.read(&id).map_err(|error| error.to_string()));
            }
            if let Some(reply) = batch.closing {
                let _ = reply.send(Ok(()));
                return;
            }
        }
    }

    /// Executes all writes in one transaction. The replies are sent after it was committed or has failed.
    fn write(&mut self, batch: &mut Batch, requests: &Receiver<Request>) {
        let answers = self.try_write(batch, requests);
        let replies = batch.writes.drain(..).map(|(_, reply)| reply);
        match answers {
            Ok(answers) => replies.zip(answers).for_each(|(reply, answer)| drop(reply.send(Ok(answer)))),
            Err(error) => replies.for_each(|reply| drop(reply.send(Err(error.to_string())))),
        }
    }

    fn try_write(
        &mut self,
        batch: &mut Batch,
        requests: &Receiver<Request>,
    ) -> rusqlite::Result<Vec<Answer>> {
        let transaction = self.connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
        // The broker may share this file and often hold its lock. Requests that arrived meanwhile join the batch.
        batch.add(requests.try_iter());
        let now = now();
        let after = |time: Duration| now.saturating_add(millis(time));
        let mut answers = Vec::with_capacity(batch.writes.len());
        for (write, _) in &batch.writes {
            answers.push(match write {
                Write::Store { id, state, meta, expires } => {
                    // Unless it has expired, a success is never replaced, and no final state is replaced by a retry.
                    transaction
                        .prepare_cached(
                            "INSERT OR REPLACE INTO celeriac_result (id, state, expires, meta)
                             SELECT ?1, ?2, ?3, ?4 WHERE NOT EXISTS (
                                 SELECT 1 FROM celeriac_result
                                 WHERE id = ?1 AND (expires IS NULL OR expires > ?5) AND (state = 'SUCCESS'
                                     OR ?2 = 'RETRY' AND state IN ('FAILURE', 'REVOKED')))",
                        )?
                        .execute(params![id, state, expires.map(after), meta.as_ref(), now])?;
                    Claim::Needless
                }
                Write::Forget { id } => {
                    transaction.prepare_cached("DELETE FROM celeriac_result WHERE id = ?1")?.execute([id])?;
                    Claim::Needless
                }
                Write::Chord { group, operation, expires } => {
                    let times = Times { now, claim_end: after(CHORD_CLAIM), expires: expires.map(after) };
                    chords::apply(&transaction, group, operation, times)?
                }
            });
        }
        if Instant::now() >= self.next_sweep {
            let swept = transaction
                .prepare_cached(
                    "DELETE FROM celeriac_result WHERE seq IN (
                         SELECT seq FROM celeriac_result WHERE expires <= ?1 LIMIT ?2)",
                )?
                .execute(params![now, SWEEP_SIZE as i64])?;
            let swept = swept.max(chords::sweep(&transaction, now, SWEEP_SIZE)?);
            // If the limit was reached, there may be more: the next write continues.
            if swept < SWEEP_SIZE {
                self.next_sweep = Instant::now() + SWEEP_INTERVAL;
            }
        }
        transaction.commit()?;
        Ok(answers)
    }

    fn read(&self, id: &str) -> rusqlite::Result<Option<Vec<u8>>> {
        self.connection
            .prepare_cached(
                "SELECT meta FROM celeriac_result WHERE id = ?1 AND (expires IS NULL OR expires > ?2)",
            )?
            .query_row(params![id, now()], |row| {
                // Any other type than bytes or text becomes empty data, which cannot be decoded.
                Ok(row.get_ref(0)?.as_bytes().unwrap_or_default().to_vec())
            })
            .optional()
    }

    /// Notifies the waiters of new results.
    fn poll(&mut self) {
        if self.waiters.is_empty() {
            self.last_seen = None;
            self.poll_interval = MIN_POLL_INTERVAL;
            return;
        }
        match self.try_poll() {
            Ok(true) => self.poll_interval = MIN_POLL_INTERVAL,
            Ok(false) => self.poll_interval = (self.poll_interval * 2).min(MAX_POLL_INTERVAL),
            Err(error) => {
                tracing::warn!("Cannot poll for results: {error}");
                self.poll_interval = MAX_POLL_INTERVAL;
            }
        }
    }

    /// Returns whether there were new results.
    fn try_poll(&mut self) -> rusqlite::Result<bool> {
        let Some(last_seen) = self.last_seen else {
            // The current waiters have not fetched yet, so they need no notification of older rows.
            let newest = "SELECT COALESCE(MAX(seq), 0) FROM celeriac_result";
            self.last_seen = Some(self.connection.prepare_cached(newest)?.query_row([], |row| row.get(0))?);
            return Ok(true);
        };
        let mut statement = self
            .connection
            .prepare_cached("SELECT seq, id FROM celeriac_result WHERE seq > ?1 ORDER BY seq")?;
        let mut rows = statement.query([last_seen])?;
        let mut newest = last_seen;
        while let Some(row) = rows.next()? {
            newest = row.get(0)?;
            let id = row.get_ref(1)?;
            if let Ok(id) = id.as_str() {
                self.waiters.notify(id, Notice::Check);
            }
        }
        self.last_seen = Some(newest);
        Ok(newest > last_seen)
    }
}

/// Milliseconds since 1970. This is the wall clock, because all processes must agree on it.
fn now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, millis)
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
