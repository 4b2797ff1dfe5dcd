//! Stores the states that a task has while it runs, such as `STARTED` or its progress, and knows whether it is terminated.
//!
//! If the store is away, the task goes on, and its latest state is *delayed* until the store is back. No such state
//! replaces the task's outcome.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use celeriac_broker::lock::lock;
use celeriac_protocol::result::Extended;
use celeriac_protocol::{TaskHeaders, TaskMeta};
use celeriac_results::{Error, ReplyTo, Report, ResultStore};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, MutexGuard, Notify};
use tokio::time::timeout;

use crate::base::outbox::{Outbox, Write};

/// How long a task that runs waits for the store. An outage must not use up its time limit.
const MAX_WAIT: Duration = Duration::from_secs(1);

pub(crate) struct Status {
    store: Arc<dyn ResultStore>,
    outbox: Arc<Outbox>,
    reply_to: Option<String>,
    pub(super) runtime: Handle,
    /// The additional fields of results with `result_extended`.
    pub(crate) extended: Option<Box<Extended>>,
    /// When the run began, on a first delivery. An older stored success is then another call's, and may be replaced.
    pub(crate) first_run: Option<Instant>,
    is_terminated: AtomicBool,
    /// False once the worker has stored the outcome, or is about to. It is locked while the task stores a state.
    may_store: Mutex<bool>,
    /// The latest state of the run, while it waits for the store.
    delayed: std::sync::Mutex<Option<Arc<TaskMeta>>>,
    has_delayed: Notify,
}

// A panic leaves nothing of it half changed.
impl RefUnwindSafe for Status {}
impl UnwindSafe for Status {}

impl Status {
    pub(crate) fn new(
        store: Arc<dyn ResultStore>,
        outbox: Arc<Outbox>,
        reply_to: Option<String>,
        extended: Option<Extended>,
        is_redelivered: bool,
    ) -> Self {
        Status {
            store,
            outbox,
            reply_to,
            runtime: Handle::current(),
            extended: extended.map(Box::new),
            first_run: (!is_redelivered).then(Instant::now),
            is_terminated: AtomicBool::new(false),
            may_store: Mutex::new(true),
            delayed: std::sync::Mutex::default(),
            has_delayed: Notify::new(),
        }
    }

    /// Stores a state that the task's code reports, unless the task has ended or is terminated.
    pub(super) async fn store(&self, meta: TaskMeta, headers: &TaskHeaders) -> Result<(), Error> {
        let may_store = self.may_store.lock().await;
        if !*may_store || self.is_terminated() {
            return Ok(());
        }
        self.store_or_delay(meta, headers).await
    }

    /// Stores a state of the run now, or when the store is back.
    pub(crate) async fn store_or_delay(
        &self,
        mut meta: TaskMeta,
        headers: &TaskHeaders,
    ) -> Result<(), Error> {
        meta.extended = self.extended.as_deref().cloned();
        let writes = &self.outbox.writes;
        // Without `celeriac_hold_results`, nothing is delayed: the task waits for the write, which may fail.
        if !writes.holds {
            let attempt = |_| self.report(&meta, headers, /* is_delayed */ false);
            return writes.insist(Write::to_store("state", headers), attempt).await; // retries as settings allow
        }
        // A direct attempt is made only if no other write waits for the store. An outage or a timeout delays the state.
        if lock(&self.delayed).is_none() && writes.waiting().for_store == 0 {
            match timeout(MAX_WAIT, self.report(&meta, headers, /* is_delayed */ false)).await {
                Ok(Err(error)) if error.is_recoverable() => {}
                Ok(stored) => return stored,
                Err(_) => {}
            }
        }
        *lock(&self.delayed) = Some(Arc::new(meta));
        self.has_delayed.notify_one();
        Ok(())
    }

    /// Waits until the latest state of the run is stored.
    pub(crate) async fn catch_up(&self, headers: &TaskHeaders) {
        let latest = || lock(&self.delayed).clone();
        while latest().is_some() {
            let attempt = |_| async {
                let Some(meta) = latest() else { return Ok(()) };
                let stored = self.report(&meta, headers, /* is_delayed */ true).await;
                if !stored.as_ref().is_err_and(Error::is_recoverable) {
                    lock(&self.delayed).take_if(|latest| Arc::ptr_eq(latest, &meta));
                }
                stored
            };
            // Boxed, so that the futures of all other tasks stay small.
            if let Err(error) =
                Box::pin(self.outbox.writes.insist(Write::to_store("state", headers), attempt)).await
            {
                tracing::error!("Cannot store the state of {}[{}]: {error}", headers.task, headers.id);
                self.forget_delayed();
            }
        }
    }

    /// Drops the state that waits, because the outcome replaces it.
    pub(crate) fn forget_delayed(&self) {
        *lock(&self.delayed) = None;
    }

    async fn report(&self, meta: &TaskMeta, headers: &TaskHeaders, is_delayed: bool) -> Result<(), Error> {
        let reply_to =
            ReplyTo { queue: self.reply_to.clone().unwrap_or_default(), correlation_id: meta.id.clone() };
        let mut report = Report::new(headers, &reply_to);
        (report.is_delayed, report.first_run) = (is_delayed, self.first_run);
        match self.store.report(meta, report).await {
            Err(Error::Disabled) => Ok(()),
            stored => stored,
        }
    }

    /// Has the task's own states wait until the guard is dropped, so that the caller can store `STARTED` first.
    pub(crate) async fn reserve(&self) -> MutexGuard<'_, bool> {
        self.may_store.lock().await
    }

    pub(super) fn is_terminated(&self) -> bool {
        self.is_terminated.load(Ordering::Relaxed)
    }

    /// Awaits the run of the task's code. The task counts as terminated unless it `has_returned` by itself, also if this
    /// future is dropped. Afterwards no state of the task's own can replace its outcome.
    pub(crate) async fn during<T>(
        &self,
        headers: &TaskHeaders,
        run: impl Future<Output = T>,
        has_returned: impl Fn(&T) -> bool,
    ) -> T {
        let mut guard = Terminate(Some(&self.is_terminated));
        let catch_up = async {
            loop {
                self.has_delayed.notified().await;
                self.catch_up(headers).await;
            }
        };
        let outcome = tokio::select! {
            biased;
            outcome = run => outcome,
            never = catch_up => never,
        };
        guard.0.take_if(|_| has_returned(&outcome));
        drop(guard);
        *self.may_store.lock().await = false;
        outcome
    }
}

/// Sets its flag when it is dropped.
struct Terminate<'a>(Option<&'a AtomicBool>);

impl Drop for Terminate<'_> {
    fn drop(&mut self) {
        self.0.inspect(|flag| flag.store(true, Ordering::Relaxed));
    }
}

impl fmt::Debug for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Status").field("is_terminated", &self.is_terminated).finish_non_exhaustive()
    }
}
