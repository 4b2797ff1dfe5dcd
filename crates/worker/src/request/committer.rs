//! Commits the end of a task as a whole, where the broker's database has the results too
//! (`celeriac_broker::commit`). Each task that starts there gets a [`Committer`].

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use celeriac_broker::Error;
use celeriac_broker::commit::{Commits, End, Received, Run, Start, Verdict};
use celeriac_broker::lock::lock;
use celeriac_protocol::Message;
use celeriac_results::Details;

use super::info::RequestInfo;
use crate::acks::AckHandle;
use crate::base::outbox::{Outbox, Write};
use crate::broker::topology::Queues;

/// Says whether a broker's database is that of the results.
pub(crate) type IsShared = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// Gives tasks their committers.
pub(crate) struct Committers {
    is_shared: IsShared,
    worker: Arc<str>,
    /// The queues that end with their workers. The message of a running task may vanish from them, and no other worker
    /// gets it.
    temporary: HashSet<String>,
    /// Those of the newest session, for the tasks from the limit store.
    newest: Mutex<Option<Arc<dyn Commits>>>,
}

pub struct Committer {
    run: Arc<dyn Run>,
    info: Arc<RequestInfo>,
    /// Identifies the database.
    pub(crate) database: Arc<str>,
    /// Whether its permit guards its end.
    has_entry: bool,
    is_unowned: AtomicBool,
    is_given_up: AtomicBool,
}

impl Committers {
    pub(crate) fn new(is_shared: IsShared, worker: &str, queues: &Queues) -> Self {
        let queues = queues.known.iter().map(|known| &known.queue);
        let temporary =
            queues.filter(|queue| queue.auto_delete || queue.exclusive).map(|queue| queue.name.clone());
        Committers {
            is_shared,
            worker: worker.into(),
            temporary: temporary.collect(),
            newest: Mutex::default(),
        }
    }

    pub(super) fn note_session(&self, commits: Option<Arc<dyn Commits>>) {
        *lock(&self.newest) = commits;
    }

    pub(super) fn begin(&self, info: &Arc<RequestInfo>, ack: &AckHandle) -> Option<Arc<Committer>> {
        let commits = ack.commits().or_else(|| lock(&self.newest).clone())?;
        let database = Some(commits.database()).filter(|database| (self.is_shared)(database))?.clone();
        let is_early = !info.policy.acks_late || self.temporary.contains(&*info.origin.queue);
        let start = Start { task: info.clone(), worker: self.worker.clone(), is_early, entry: ack.entry() };
        let has_entry = start.entry.is_some();
        let run = commits.begin(ack.tag(), start);
        Some(Arc::new(Committer {
            run,
            info: info.clone(),
            database,
            has_entry,
            is_unowned: AtomicBool::new(false),
            is_given_up: AtomicBool::new(false),
        }))
    }
}

impl Committer {
    /// Commits the end, however long the server is away.
    ///
    /// # Errors
    /// When the server can never take it.
    pub(crate) async fn commit(&self, outbox: &Outbox, end: &End) -> Result<Verdict, Error> {
        let write = Write { retries_forever: true, ..Write::to_store("end", &self.info.headers) };
        let verdict = outbox.insist(write, |_| self.run.commit(end)).await;
        match &verdict {
            Ok(Verdict::Unowned) if !self.is_unowned.swap(true, Relaxed) => tracing::warn!(
                "Task {} has ended here, but its outcome is dropped, because this worker has lost its message",
                self.info.label()
            ),
            Ok(Verdict::Committed | Verdict::Repeated) if self.has_entry => self.info.progress.vouch(),
            Ok(_) => {}
            Err(error) => tracing::error!("Cannot write {write}: {error}"),
        }
        verdict
    }

    /// The same for an executor that does not run the end in the outbox. Returns `None` if a shutdown has given it up. A
    /// late task then returns to its queue, and another worker fails an early one.
    pub async fn commit_in_slot(&self, outbox: &Outbox, end: &End) -> Option<Result<Verdict, Error>> {
        // Boxed, because each future around it would hold and move a copy.
        let verdict = outbox.in_slot(Box::pin(self.commit(outbox, end))).await;
        if verdict.is_none() {
            self.is_given_up.store(true, Relaxed);
            if !self.info.policy.acks_late {
                self.info.progress.abandon();
            }
        }
        verdict
    }

    /// Whether its end is not committed, and will never be. Its message must not be acknowledged.
    pub(super) fn is_dropped(&self) -> bool {
        self.is_unowned.load(Relaxed) || self.is_given_up.load(Relaxed)
    }
}

/// The main process of a Python app stores some failures without an end.
impl Drop for Committer {
    fn drop(&mut self) {
        if self.info.progress.has_failed() && !self.is_dropped() {
            self.run.keep_failed();
        }
    }
}

impl Received for RequestInfo {
    fn id(&self) -> &str {
        &self.headers.id
    }

    fn queue(&self) -> &Arc<str> {
        &self.origin.queue
    }

    fn details(&self, worker: &str) -> Vec<u8> {
        Details::of(&self.headers).with("worker", worker).into_json()
    }

    fn message(&self) -> Message {
        RequestInfo::message(self).into_message()
    }
}
