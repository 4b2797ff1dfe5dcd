//! Looks for the results of all waiting callers, in one tokio task. Polling alone is right, and a notification only ends a
//! pause early (`sql/results/reading.sql`).

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_protocol::TaskMeta;
use tokio::sync::Notify;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::time::{Instant, sleep, sleep_until};

use super::connection::{Connection, Session, storable};
use super::reader::{self, IDS_PER_QUERY, Wanted};
use super::schedule::{Look, Schedule};
use crate::stores::shared::poll_task::{OUTAGE_GRACE, PollTask};
use crate::waiters::{Notice, Waiters};
use crate::{Error, ResultStore, Settings};

/// How long the connection keeps listening without a caller, and how long it waits after it was not allowed to.
const LINGER: Duration = Duration::from_secs(5);
const AFTER_ERROR: Duration = Duration::from_millis(250);
/// After a poll, the next one waits this many times as long as that has taken, within these bounds.
const REST: u32 = 4;
const RESTS: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(250));

pub(super) struct Watcher {
    connection: Arc<Connection>,
    settings: Settings,
    waiters: Arc<Waiters>,
    schedule: Mutex<Schedule>,
    new_waiter: Notify,
    task: PollTask,
}

/// The state of the task.
struct Watch {
    watcher: Arc<Watcher>,
    notifications: Option<Receiver<String>>,
    /// When it tries to listen, if it does not.
    next_attempt: Instant,
    /// No poll begins before this.
    rests_until: Instant,
}

impl Watcher {
    pub(super) fn new(connection: Arc<Connection>, settings: Settings) -> Arc<Self> {
        let (waiters, schedule, new_waiter) = (Waiters::polled(), Mutex::default(), Notify::new());
        Arc::new(Watcher { connection, settings, waiters, schedule, new_waiter, task: PollTask::default() })
    }

    /// Waits for the final state of a task.
    pub(super) async fn wait(self: &Arc<Self>, id: &str, store: &dyn ResultStore) -> Result<TaskMeta, Error> {
        let id = storable(id);
        let ready = self.waiters.watch(&id).ready(store);
        lock(&self.schedule).add(&id, Instant::now());
        self.new_waiter.notify_one();
        let answer = self.task.during(ready, || Watch::new(Arc::clone(self)).run());
        tokio::select! {
            biased;
            error = self.connection.closed() => Err(error),
            answer = answer => answer,
        }
    }

    /// Looks for these results, and hands out those that are there.
    async fn look(&self, mut ids: Vec<String>, listens: bool) -> Result<(), Error> {
        let Look { plain, asking } = {
            let mut schedule = lock(&self.schedule);
            for abandoned in ids.extract_if(.., |id| !self.waiters.has(id)) {
                schedule.remove(&abandoned);
            }
            schedule.begin(ids, Instant::now(), listens)
        };
        for (ids, wanted) in [(plain, Wanted::Final), (asking, Wanted::Notified)] {
            for ids in ids.chunks(IDS_PER_QUERY) {
                for (id, data) in ids.iter().zip(reader::read(&self.connection, ids, wanted).await?) {
                    let Some(data) = data else { continue };
                    let notice = self
                        .settings
                        .decode(id, data)
                        .map(Arc::new)
                        .map_or_else(Notice::Failed, Notice::Ready);
                    // In this order, a caller that comes in between keeps its entry.
                    lock(&self.schedule).remove(id);
                    self.waiters.notify(id, notice);
                }
            }
        }
        Ok(())
    }
}

impl Watch {
    fn new(watcher: Arc<Watcher>) -> Self {
        Watch { watcher, notifications: None, next_attempt: Instant::now(), rests_until: Instant::now() }
    }

    async fn run(mut self) {
        let mut failing_since = None;
        loop {
            let start = Instant::now();
            match self.step().await {
                Ok(()) => failing_since = None,
                Err(error) => {
                    if failing_since.get_or_insert(start).elapsed() >= OUTAGE_GRACE {
                        self.watcher.waiters.notify_all(&Notice::Failed(error));
                    }
                    sleep(AFTER_ERROR).await;
                }
            }
            if !self.pause().await {
                break;
            }
        }
        if self.notifications.is_some() {
            // A failure closes the connection, which ends its listening too.
            let stop = |session: Arc<Session>| async move { session.stop_listening().await };
            drop(self.watcher.connection.run("", stop).await);
        }
    }

    async fn step(&mut self) -> Result<(), Error> {
        let listening = self.listen().await;
        let (watcher, listens) = (&*self.watcher, self.notifications.is_some());
        if let Err(error) = listening {
            // Nothing else drops the entries of callers that give up during an outage.
            let mut schedule = lock(&watcher.schedule);
            let ids = [schedule.take_urgent(), schedule.due(Instant::now(), usize::MAX)].concat();
            ids.iter().filter(|id| !watcher.waiters.has(id)).for_each(|id| schedule.remove(id));
            return Err(error);
        }
        let urgent = lock(&watcher.schedule).take_urgent();
        watcher.look(urgent, listens).await?;
        let start = Instant::now();
        if start >= self.rests_until {
            let due = lock(&watcher.schedule).due(start, IDS_PER_QUERY);
            watcher.look(due, listens).await?;
            self.rests_until = Instant::now() + (start.elapsed() * REST).clamp(RESTS.0, RESTS.1);
        }
        Ok(())
    }

    async fn listen(&mut self) -> Result<(), Error> {
        if self.notifications.is_none() && Instant::now() >= self.next_attempt {
            let listen = |session: Arc<Session>| async move { session.listen().await };
            self.notifications = self.watcher.connection.run("", listen).await?;
            match self.notifications {
                Some(_) => lock(&self.watcher.schedule).ask_again(),
                None => self.next_attempt = Instant::now() + LINGER,
            }
        }
        Ok(())
    }

    /// Waits until there is something to look for. Returns false if no caller has come for a while.
    async fn pause(&mut self) -> bool {
        let next_poll = lock(&self.watcher.schedule).next_poll();
        let end = next_poll.map_or_else(|| Instant::now() + LINGER, |time| time.max(self.rests_until));
        let notified = async {
            match &mut self.notifications {
                Some(notifications) => notifications.recv().await,
                None => std::future::pending().await,
            }
        };
        let first = tokio::select! {
            biased;
            first = notified => first,
            () = self.watcher.new_waiter.notified() => return true,
            () = sleep_until(end) => return next_poll.is_some(),
        };
        self.note(first);
        lock(&self.watcher.schedule).next_poll().is_some() || self.notifications.is_some()
    }

    /// Takes this notification, and all that have arrived after it.
    fn note(&mut self, first: Result<String, RecvError>) {
        let mut schedule = lock(&self.watcher.schedule);
        let mut next = first;
        loop {
            match next {
                Ok(id) => schedule.hurry(&id),
                Err(RecvError::Lagged(_)) => schedule.poll_all(Instant::now()),
                Err(RecvError::Closed) => self.notifications = None,
            }
            next = match self.notifications.as_mut().map(Receiver::try_recv) {
                Some(Ok(id)) => Ok(id),
                Some(Err(TryRecvError::Lagged(count))) => Err(RecvError::Lagged(count)),
                Some(Err(_)) | None => return,
            };
        }
    }
}
