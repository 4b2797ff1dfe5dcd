//! The `TestApp`: records what an app sends, and runs it with a worker in memory.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::lock::lock;
use celeriac_broker::{Address, Error, MemoryTransport};
use celeriac_limits::{Query, Store};
use celeriac_protocol::repr;
use celeriac_worker::{Consumer, Settings, Step, WorkerError};
use futures_util::FutureExt;
use tokio::sync::{Notify, OnceCell};
use tokio::task::JoinSet;
use uuid::Uuid;

use super::destination::Destination;
use super::sent::Sent;
use crate::app::builder::TEST_LIMITS;
use crate::{App, AppBuilder, ConfigError, TaskCall};

/// The first pause between two checks for the end of all tasks.
const FIRST_PAUSE: Duration = Duration::from_millis(1);

/// An [`App`] for a test. It dereferences to the app: give `app.clone()` to the code under test. Its worker ends when it
/// is dropped. The [module](crate::testing) has an example.
///
/// A test panics if the app's real workers would not run a call: they do not consume the queue of one of its tasks, or get
/// a task that is not registered. [`start_worker`](Self::start_worker), [`run_until_idle`](Self::run_until_idle) and the
/// end of a test with a worker check that.
pub struct TestApp {
    app: App,
    broker: MemoryTransport,
    record: Arc<Record>,
    /// The queues from `with_worker_for`.
    other_queues: BTreeSet<String>,
    worker: OnceCell<JoinSet<Result<(), WorkerError>>>,
}

/// What the producer and the worker tell the test.
#[derive(Default)]
struct Record {
    calls: Mutex<Calls>,
    has_started: Notify,
    task_ended: Notify,
}

#[derive(Default)]
struct Calls {
    sent: Vec<Sent>,
    /// The queues to which calls were sent. The worker consumes all of them.
    queues: BTreeSet<String>,
    destinations: BTreeSet<Destination>,
    consumer: Weak<Consumer>,
}

impl TestApp {
    /// Builds an app from an [`AppBuilder`] or an `&App`, with its tasks, state, middleware and settings. It uses none of
    /// the servers that the settings name, and shares nothing with other tests. Call it in the test's runtime.
    ///
    /// Limits and unique tasks work, whatever store [`limits_url`](AppBuilder::limits_url) names.
    ///
    /// # Errors
    /// Those of [`AppBuilder::build`].
    pub fn new(app: impl Into<AppBuilder>) -> Result<Self, ConfigError> {
        let (broker, record) = (MemoryTransport::new(), Arc::<Record>::default());
        let (of_tasks, of_producer) = (record.clone(), record.clone());
        let builder = app.into().broker("memory://").result_backend(format!("memory://{}", Uuid::new_v4()));
        let builder = builder.control_broker("").config(|config| {
            config.celeriac_keep_failed = false;
            if let Some(url) = &mut config.celeriac_limits_url
                && !url.is_empty()
                && !celeriac_limits::is_off(Some(url))
            {
                TEST_LIMITS.clone_into(url);
            }
            // Unless the app says otherwise, an unknown task does not wait for another worker.
            config.celeriac_wait_for_unknown.get_or_insert_default();
        });
        let builder = builder.middleware(move |_, next| {
            let record = of_tasks.clone();
            async move {
                let outcome = next.run().await;
                record.task_ended.notify_waiters();
                outcome
            }
        });
        let app = builder.build_on(Arc::new(broker.clone()), |producer| {
            producer.for_tests(move |message, address, now| {
                of_producer.add(Sent::new(message, address, now), address)
            })
        })?;
        Ok(TestApp { app, broker, record, other_queues: BTreeSet::new(), worker: OnceCell::new() })
    }

    /// Like [`new`](Self::new), and its worker hands resumable tasks over after each step and item.
    ///
    /// # Errors
    /// Those of `new`.
    pub fn interrupting(app: impl Into<AppBuilder>) -> Result<Self, ConfigError> {
        // Runs are measured in whole milliseconds, so 1 ns counts as elapsed at once, even if the clock is paused.
        Self::new(app.into().config(|config| config.celeriac_handover_after = Duration::from_nanos(1)))
    }

    /// Tells the test that a real worker consumes these queues, although the app's settings do not
    /// list them: one with `-Q`, or that of another program.
    #[must_use]
    pub fn with_worker_for(mut self, queues: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.other_queues.extend(queues.into_iter().map(Into::into));
        self
    }

    /// All calls that were sent so far, in their order.
    pub fn sent(&self) -> Vec<Sent> {
        self.record.calls().sent.clone()
    }

    /// Returns the first call that was sent with this task and these arguments. Options are not compared.
    ///
    /// # Panics
    /// When there is none. The message lists what was sent.
    #[track_caller]
    pub fn assert_sent<T>(&self, call: TaskCall<T>) -> Sent {
        let call = match call.into_call() {
            Ok(call) => call,
            Err(error) => panic!("{error}"),
        };
        let sent = self.sent();
        if let Some(found) = sent.iter().find(|sent| sent.matches(&call)) {
            return found.clone();
        }
        let show = |task, args, kwargs| format!("{task}{} {}", repr::args(args), repr::kwargs(kwargs));
        let others: Vec<_> = sent.iter().map(|sent| show(&sent.task, &sent.args, &sent.kwargs)).collect();
        panic!("{} was not sent. Sent: [{}]", show(&call.task, &call.args, &call.kwargs), others.join(", "));
    }

    /// Starts a worker for all queues, unless it runs already. Then tasks run whenever the test waits, for example in
    /// `result.get()` or `tokio::time::sleep`.
    ///
    /// # Panics
    /// When the worker cannot start, or the app's real workers would not run a call.
    pub async fn start_worker(&self) {
        self.check(Destination::unconsumed);
        let start = || async {
            let alone = Settings {
                mingle: false,
                gossip: false,
                heartbeat: false,
                statedb: None,
                ..self.app.settings().clone()
            };
            let mut worker = JoinSet::new();
            let revoked = self.app.producer().revoked_in_test(&[]); // the ids revoked before this start
            worker.spawn(
                self.app.worker_with(alone).revoked(revoked).step(ConsumeAll(self.record.clone())).run(),
            );
            tokio::select! {
                () = self.record.has_started.notified() => worker,
                ended = worker.join_next() => panic!("the worker has not started: {ended:?}"),
            }
        };
        self.worker.get_or_init(start).await;
    }

    /// Starts the worker, and waits until no task is left: also those with a countdown, retries, and what tasks send.
    /// With a task that retries forever this never returns; use `tokio::time::timeout`.
    ///
    /// # Panics
    /// When the worker cannot start, or has ended, or the app's real workers would not run a call.
    pub async fn run_until_idle(&self) {
        self.start_worker().await;
        let mut pause = FIRST_PAUSE;
        loop {
            let is_idle = self.is_idle();
            self.check(Destination::unconsumed);
            self.check(Destination::unregistered);
            if is_idle {
                return;
            }
            // The pause grows, so that a countdown of weeks takes few checks.
            pause = match tokio::time::timeout(pause, self.record.task_ended.notified()).await {
                Ok(()) => FIRST_PAUSE,
                Err(_) => pause + pause / 16,
            };
        }
    }

    fn check(&self, fault: fn(&Destination, &App, &BTreeSet<String>) -> Option<String>) {
        let found =
            self.record.calls().destinations.iter().find_map(|to| fault(to, self, &self.other_queues));
        if let Some(fault) = found {
            panic!("{fault}");
        }
    }

    /// Whether the broker, the worker and the limit store are all empty. No task can be between them: it stays in the
    /// broker until the worker holds it, and is held until what follows it is sent or the limit store has it.
    fn is_idle(&self) -> bool {
        // While this is locked, nothing is sent.
        let calls = self.record.calls();
        let Some(consumer) = calls.consumer.upgrade() else { panic!("the worker has ended") };
        let configured = self.app.settings().consumed();
        !configured.iter().chain(&calls.queues).any(|queue| self.broker.has_messages(queue))
            && !consumer.holds_tasks()
            && self.app.limit_store().is_none_or(|store| is_empty(&store))
    }
}

/// Whether the limit store lists no tasks. It is in memory, so its future is ready at once.
fn is_empty(store: &Store) -> bool {
    matches!(store.list(Query::default()).now_or_never(), Some(Ok(listing)) if listing.backlogs.is_empty())
}

impl Drop for TestApp {
    fn drop(&mut self) {
        if self.worker.initialized() && !std::thread::panicking() {
            self.check(Destination::unconsumed);
        }
    }
}

impl Deref for TestApp {
    type Target = App;

    fn deref(&self) -> &App {
        &self.app
    }
}

impl fmt::Debug for TestApp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestApp").field("app", &self.app).field("sent", &self.sent()).finish()
    }
}

impl Record {
    fn calls(&self) -> MutexGuard<'_, Calls> {
        lock(&self.calls)
    }

    fn add(&self, sent: Sent, address: &Address) {
        let mut calls = self.calls();
        calls.destinations.insert(Destination::new(&sent.task, address));
        if let Some(queue) = &sent.queue
            && calls.queues.insert(queue.clone())
            && let Some(consumer) = calls.consumer.upgrade()
        {
            consumer.consume(queue);
        }
        calls.sent.push(sent);
    }
}

/// A bootstep that subscribes to the queues used so far, and gives its consumer to `Record::add` for later ones.
struct ConsumeAll(Arc<Record>);

#[async_trait]
impl Step for ConsumeAll {
    fn label(&self) -> &'static str {
        "ConsumeAll"
    }

    fn requires(&self) -> &'static [&'static str] {
        &["Tasks"]
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        let mut calls = self.0.calls();
        calls.queues.iter().for_each(|queue| consumer.consume(queue));
        calls.consumer = Arc::downgrade(consumer);
        self.0.has_started.notify_one();
        Ok(())
    }

    async fn stop(&mut self) {}
}
