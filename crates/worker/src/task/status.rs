//! The state of a running call: what its task stores itself, and whether the worker has ended it.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use celeriac_protocol::result::Extended;
use celeriac_protocol::{TaskHeaders, TaskMeta};
use celeriac_results::{Error, InOutage, ReplyTo, Report, ResultStore};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, MutexGuard};

pub(crate) struct Status {
    store: Arc<dyn ResultStore>,
    reply_to: Option<String>,
    pub(super) runtime: Handle,
    /// The additional fields of results with `result_extended`.
    pub(crate) extended: Option<Box<Extended>>,
    /// When the run began, if the message is delivered for the first time.
    pub(crate) first_run: Option<Instant>,
    is_terminated: AtomicBool,
    /// False once the worker has stored the outcome, or is about to. It is locked while the task stores a state.
    may_store: Mutex<bool>,
}

// A panic leaves nothing of it half changed.
impl RefUnwindSafe for Status {}
impl UnwindSafe for Status {}

impl Status {
    pub(crate) fn new(
        store: Arc<dyn ResultStore>,
        reply_to: Option<String>,
        extended: Option<Extended>,
        is_redelivered: bool,
    ) -> Self {
        let (extended, is_terminated) = (extended.map(Box::new), AtomicBool::new(false));
        Status {
            store,
            reply_to,
            runtime: Handle::current(),
            extended,
            first_run: (!is_redelivered).then(Instant::now),
            is_terminated,
            may_store: Mutex::new(true),
        }
    }

    pub(super) async fn store(&self, mut meta: TaskMeta, headers: &TaskHeaders) -> Result<(), Error> {
        let may_store = self.may_store.lock().await;
        if !*may_store || self.is_terminated() {
            return Ok(());
        }
        meta.extended = self.extended.as_deref().cloned();
        let reply_to =
            ReplyTo { queue: self.reply_to.clone().unwrap_or_default(), correlation_id: meta.id.clone() };
        // This does not wait for the end of an outage, which would hold up a time limit too.
        let mut report = Report::new(headers, &reply_to, true);
        (report.in_outage, report.first_run) = (InOutage::IsHeldInMemory, self.first_run);
        match self.store.report(&meta, report).await {
            Err(Error::Disabled) => Ok(()),
            stored => stored,
        }
    }

    /// Has the task's own states wait until the guard is dropped.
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
        run: impl Future<Output = T>,
        has_returned: impl Fn(&T) -> bool,
    ) -> T {
        let mut guard = Terminate(Some(&self.is_terminated));
        let outcome = run.await;
        guard.0.take_if(|_| has_returned(&outcome));
        drop(guard);
        *self.may_store.lock().await = false;
        outcome
    }
}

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
