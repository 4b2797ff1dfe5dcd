//! Writes to the result store for native tasks, and bounds the time for which an outage takes their slots.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use celeriac_protocol::{Signature, TaskHeaders, TaskMeta};
use celeriac_results::{Error, InOutage, Report};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::{sleep, timeout};

use super::overdue::OverdueWrites;
use crate::publish::canvas::{Chords, Ended};

/// How long a task keeps its slot for a store that is away. Celery's retries on Redis take 20 s.
const MAX_WAIT: Duration = Duration::from_secs(25);
/// How long a last request may take after that.
const LAST_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) struct Writer {
    chords: Chords,
    /// Whether the last attempt to store a result has found the store unavailable, and is repeated.
    retrying: AtomicBool,
    pub(super) overdue: OverdueWrites,
}

/// What the end of a task means for its workflow.
enum Sequel {
    /// It counts in the chord with this body.
    Chord(Box<Signature>),
    /// These steps never run.
    Abandoned(Vec<Signature>),
}

impl Writer {
    pub(crate) fn new(chords: Chords) -> Self {
        Writer { chords, retrying: AtomicBool::new(false), overdue: OverdueWrites::default() }
    }

    /// Stores a state. A long outage is no error, which would have a task run again that has ended.
    pub(super) async fn write(&self, meta: &TaskMeta, mut report: Report<'_>) -> Result<(), Error> {
        if !self.overdue.has(report.headers) {
            if let Ok(stored) = timeout(self.max_wait(), self.wait_for_store(meta, report)).await {
                return stored;
            }
            self.retrying.store(false, Ordering::Relaxed);
            report.in_outage = InOutage::IsHeldInMemory;
            if let Ok(Ok(())) = timeout(LAST_TIMEOUT, self.chords.store.report(meta, report)).await {
                return Ok(());
            }
        }
        self.write_later(meta.clone(), report);
        Ok(())
    }

    /// See [`Chords::end_task`].
    pub(super) async fn end_part(
        &self,
        ended: Ended<'_>,
        body: Option<Signature>,
        outcome: &TaskMeta,
    ) -> bool {
        let Some(body) = body else { return true };
        self.pass_on(ended, Sequel::Chord(body.into()), outcome).await
    }

    /// See [`Chords::abandon`].
    pub(super) async fn abandon(&self, ended: Ended<'_>, steps: Vec<Signature>, failure: &TaskMeta) -> bool {
        steps.is_empty() || self.pass_on(ended, Sequel::Abandoned(steps), failure).await
    }

    pub(super) fn has_outage(&self) -> bool {
        self.retrying.load(Ordering::Relaxed) || self.chords.store.is_behind() || self.overdue.len() > 0
    }

    fn max_wait(&self) -> Duration {
        if self.chords.retry.always { Duration::MAX } else { MAX_WAIT }
    }

    async fn wait_for_store(&self, meta: &TaskMeta, report: Report<'_>) -> Result<(), Error> {
        if report.in_outage != InOutage::Fails {
            return self.chords.store.report(meta, report).await;
        }
        let attempt = || async {
            let stored = self.chords.store.report(meta, report).await;
            if stored.as_ref().is_err_and(Error::is_recoverable) {
                self.retrying.store(true, Ordering::Relaxed);
            }
            stored
        };
        let stored = self.chords.retry.insist(&meta.id, attempt).await;
        self.retrying.store(false, Ordering::Relaxed);
        stored
    }

    fn write_later(&self, meta: TaskMeta, report: Report<'_>) {
        let Chords { store, retry, .. } = self.chords.clone();
        let (headers, reply_to, first_run) =
            (report.headers.clone(), report.reply_to.clone(), report.first_run);
        let write = async move {
            let mut report = Report::new(&headers, &reply_to, true);
            report.first_run = first_run;
            retry.insist(&meta.id, || store.report(&meta, report)).await.is_ok()
        };
        self.overdue.add("result", report.headers, write.boxed());
    }

    /// The work may outlast its task. It cannot start over instead, because it may have sent a chord's body.
    async fn pass_on(&self, ended: Ended<'_>, sequel: Sequel, outcome: &TaskMeta) -> bool {
        let Ended { headers, reply_to, again, settled, stores_errors } = ended;
        let (chords, headers, reply_to) = (self.chords.clone(), headers.clone(), reply_to.map(str::to_owned));
        let outcome = outcome.clone();
        let work = Box::pin(async move {
            let ended =
                Ended { headers: &headers, reply_to: reply_to.as_deref(), again, settled, stores_errors };
            match sequel {
                Sequel::Chord(body) => chords.end_task(ended, &body, &outcome).await,
                Sequel::Abandoned(steps) => chords.abandon(ended, steps, &outcome).await,
            }
        });
        self.within_bounds(ended.headers, work).await
    }

    /// Waits for as long as the store answers: the work then waits for the broker, or for another worker's claim.
    async fn within_bounds(&self, task: &TaskHeaders, mut work: BoxFuture<'static, bool>) -> bool {
        if !self.overdue.has(task) {
            tokio::select! {
                biased;
                is_done = &mut work => return is_done,
                () = self.outage(&task.id) => {}
            }
        }
        self.overdue.add("workflow", task, work);
        true
    }

    /// Returns when the store is away after the longest wait.
    async fn outage(&self, id: &str) {
        loop {
            sleep(self.max_wait()).await;
            let answer = timeout(LAST_TIMEOUT, self.chords.store.fetch(id)).await;
            if self.chords.store.is_behind() || matches!(answer, Err(_) | Ok(Err(Error::Unavailable { .. })))
            {
                return;
            }
        }
    }
}
