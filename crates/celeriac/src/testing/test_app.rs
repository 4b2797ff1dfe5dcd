//! The `TestApp`: records what an app sends, and runs it with a worker in memory.

use std::collections::BTreeSet;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Error, MemoryTransport};
use celeriac_limits::{Query, Store};
use celeriac_protocol::{Message, repr, time};
use celeriac_worker::testing::{holds_due_tasks, skip_time};
use celeriac_worker::{Consumer, Settings, WorkerError};
use chrono::{DateTime, Utc};
use futures_util::FutureExt;
use tokio::sync::OnceCell;
use tokio::task::JoinSet;
use uuid::Uuid;

use super::commits::Commits;
use super::destination::Destination;
use super::record::{Calls, ConsumeAll, Record};
use super::sent::Sent;
use crate::app::builder::TEST_LIMITS;
use crate::{App, AppBuilder, ConfigError, TaskCall};

/// The first pause between two checks for the end of all tasks.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
/// The most that `advance` takes, because an ETA cannot lie beyond the year 9999.
const CENTURY: Duration = Duration::from_secs(100 * 366 * 24 * 3600);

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
    commits: Arc<Commits>,
    /// The queues from `with_worker_for`.
    other_queues: BTreeSet<String>,
    worker: OnceCell<JoinSet<Result<(), WorkerError>>>,
}

impl TestApp {
    /// Builds an app from an [`AppBuilder`] or an `&App`, with its tasks, state, middleware and settings. It shares nothing
    /// with other tests. Call it in the test's runtime.
    ///
    /// It uses none of the servers that the settings name, except that it asks a PostgreSQL broker's server how the
    /// [transactions](crate::testing#transactions) end in which it sends.
    ///
    /// Limits and unique tasks work, whatever store [`limits_url`](AppBuilder::limits_url) names.
    ///
    /// # Errors
    /// Those of [`AppBuilder::build`].
    pub fn new(app: impl Into<AppBuilder>) -> Result<Self, ConfigError> {
        let (broker, record) = (MemoryTransport::new(), Arc::<Record>::default());
        let commits = Arc::new(Commits::new(record.clone()));
        let (of_tasks, of_producer) = (record.clone(), (record.clone(), commits.clone()));
        let builder = app.into();
        // `send_in` finds these two in the state, on every copy of the app.
        #[cfg(feature = "postgres")]
        let builder = {
            let outcomes = celeriac_postgres::Outcomes::new(&builder.config.broker_url);
            builder.state(Arc::new(outcomes)).state(commits.clone())
        };
        let builder = builder.broker("memory://").result_backend(format!("memory://{}", Uuid::new_v4()));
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
                let (sent, address) = (Sent::new(message, address, now), address.clone());
                let (record, commits) = of_producer.clone();
                Box::pin(async move {
                    // What was committed before goes first. If the server is away, `sent` and the waits say so.
                    let _ = commits.catch_up().await;
                    record.add(sent, &address);
                })
            })
        })?;
        Ok(TestApp { app, broker, record, commits, other_queues: BTreeSet::new(), worker: OnceCell::new() })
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

    /// All calls that were sent so far, in their order. Those of a transaction count from its commit on.
    ///
    /// # Panics
    /// When the server of a transaction no longer answers.
    pub fn sent(&self) -> Vec<Sent> {
        expect_answer(self.commits.settle());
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
        let hint = match self.commits.uncommitted() {
            0 => String::new(),
            count => format!(". Calls that wait in an open transaction until its commit: {count}"),
        };
        let call = show(&call.task, &call.args, &call.kwargs);
        panic!("{call} was not sent. Sent: [{}]{hint}", others.join(", "));
    }

    /// Starts a worker for all queues, unless it runs already. Then tasks run whenever the test waits, for example in
    /// `result.get()` or `tokio::time::sleep`.
    ///
    /// # Panics
    /// When the worker cannot start, or the app's real workers would not run a call.
    pub async fn start_worker(&self) {
        expect_answer(self.commits.catch_up().await);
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
    /// With a task that retries forever this never returns; use `tokio::time::timeout`. On the real clock it waits out each
    /// countdown, which [`run_due`](Self::run_due) and [`advance`](Self::advance) do not.
    ///
    /// # Panics
    /// When the worker cannot start, or has ended, or the app's real workers would not run a call.
    pub async fn run_until_idle(&self) {
        self.run(Until::NoneIsLeft).await;
    }

    /// Starts the worker, and waits until only tasks with a later ETA are left, such as countdowns and retries. It also waits
    /// for a task that a limit holds back.
    ///
    /// # Panics
    /// As [`run_until_idle`](Self::run_until_idle).
    pub async fn run_due(&self) {
        self.run(Until::NoneIsDue).await;
    }

    /// Moves the app's clock ahead, without waiting and without tokio's paused clock. On its way it stops at each ETA, and
    /// [runs what is due](Self::run_due). So after backoffs of 2 s and 4 s, 6 s run both retries.
    ///
    /// That clock decides countdowns, ETAs, retries and the expiry of calls, and also goes on by itself. Rates, time limits,
    /// the expiry of results, [`App::beat`] and a task's own `sleep` follow only tokio's clock.
    ///
    /// # Panics
    /// As [`run_until_idle`](Self::run_until_idle), and for more than 100 years.
    pub async fn advance(&self, time: Duration) {
        assert!(time <= CENTURY, "a TestApp advances by at most 100 years, not by {time:?}");
        self.run_due().await;
        let mut left = time;
        while !left.is_zero() {
            let step = self.until_next_eta().map_or(left, |next| next.min(left));
            skip_time(&consumer(&self.record.calls()), step);
            left -= step;
            self.run_due().await;
        }
    }

    async fn run(&self, until: Until) {
        self.start_worker().await;
        let mut pause = FIRST_PAUSE;
        loop {
            let count = self.record.calls().sent.len();
            let is_idle = self.is_idle(until);
            // The last task may have committed further ones.
            expect_answer(self.commits.catch_up().await);
            self.check(Destination::unconsumed);
            self.check(Destination::unregistered);
            if is_idle && count == self.record.calls().sent.len() {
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
        let mut destinations = self.record.calls().destinations.clone().into_iter().map(Destination::new);
        let found = destinations.find_map(|to| fault(&to, self, &self.other_queues));
        if let Some(fault) = found.or_else(|| self.commits.failure()) {
            panic!("{fault}");
        }
    }

    /// Whether the broker, the worker and the limit store have no task to wait for. No task can be between them: it stays
    /// in the broker until the worker holds it, and is held until what follows it is sent or the limit store has it.
    fn is_idle(&self, until: Until) -> bool {
        // While this is locked, no further send begins.
        let calls = self.record.calls();
        let (consumer, now) = (consumer(&calls), self.app.producer().now());
        let is_awaited =
            |message: &Message| until == Until::NoneIsLeft || eta(message).is_none_or(|eta| eta <= now);
        let is_busy = || match until {
            Until::NoneIsLeft => consumer.holds_tasks(),
            Until::NoneIsDue => holds_due_tasks(&consumer),
        };
        // The worker is asked before the broker for the sends that have begun, and after it for what it has just taken.
        !self.commits.is_behind()
            && !is_busy()
            && !self.has_message_where(&calls, is_awaited)
            && !is_busy()
            && self.app.limit_store().is_none_or(|store| is_empty(&store))
    }

    fn until_next_eta(&self) -> Option<Duration> {
        let mut next = None;
        self.has_message_where(&self.record.calls(), |message| {
            next = next.into_iter().chain(eta(message)).min();
            false
        });
        next.map(|eta| (eta - self.app.producer().now()).to_std().unwrap_or_default())
    }

    fn has_message_where(&self, calls: &Calls, mut condition: impl FnMut(&Message) -> bool) -> bool {
        let configured = self.app.settings().consumed();
        configured
            .iter()
            .chain(&calls.queues)
            .any(|queue| self.broker.has_message_where(queue, &mut condition))
    }
}

/// The tasks for which a test waits.
#[derive(Clone, Copy, PartialEq)]
enum Until {
    NoneIsLeft,
    NoneIsDue,
}

fn consumer(calls: &Calls) -> Arc<Consumer> {
    calls.consumer.upgrade().expect("the worker has ended")
}

fn eta(message: &Message) -> Option<DateTime<Utc>> {
    time::parse(message.headers.get("eta")?.as_str()?)
}

fn expect_answer(asked: Result<(), Error>) {
    if let Err(error) = asked {
        panic!("cannot ask whether a transaction has committed: {error}");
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
        self.commits.close();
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
        f.debug_struct("TestApp").field("app", &self.app).field("sent", &self.record.calls().sent).finish()
    }
}
