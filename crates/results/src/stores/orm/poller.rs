//! Asks for the results of all waiting callers at once. Python's workers send no notifications, and `LISTEN` would not
//! work behind PgBouncer.

use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::TaskMeta;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::results::Results;
use super::rows::READY;
use super::session::Session;
use crate::stores::shared::poll_task::{OUTAGE_GRACE, PollTask};
use crate::waiters::{Notice, Waiters};
use crate::{Error, ResultStore};

const FIRST_DELAY: Duration = Duration::from_millis(5);
const MAX_DELAY: Duration = Duration::from_millis(250);
const IDS_PER_QUERY: usize = 1000;

pub(super) struct Poller {
    results: Arc<Results>,
    waiters: Arc<Waiters>,
    new_waiter: Notify,
    task: PollTask,
}

impl Poller {
    pub(super) fn new(results: Arc<Results>) -> Arc<Self> {
        let (waiters, new_waiter) = (Waiters::polled(), Notify::new());
        Arc::new(Poller { results, waiters, new_waiter, task: PollTask::default() })
    }

    /// Waits for the final state of a task.
    pub(super) async fn wait(self: &Arc<Self>, id: &str, store: &dyn ResultStore) -> Result<TaskMeta, Error> {
        let ready = self.waiters.watch(id).ready(store);
        self.new_waiter.notify_one();
        tokio::select! {
            biased;
            answer = self.task.during(ready, || Arc::clone(self).run()) => answer,
            error = self.results.pool.closed() => Err(error),
        }
    }

    async fn run(self: Arc<Self>) {
        let (mut delay, mut last_answer) = (FIRST_DELAY, Instant::now());
        loop {
            let (ids, start) = (self.waiters.ids(), Instant::now());
            if ids.is_empty() {
                return;
            }
            match self.poll(&ids).await {
                Ok(()) => last_answer = Instant::now(),
                Err(error) => {
                    if last_answer.elapsed() >= OUTAGE_GRACE {
                        self.waiters.notify_all(&Notice::Failed(error));
                    }
                    sleep(MAX_DELAY).await;
                }
            }
            // New callers cannot shorten this pause. It is as long as the poll, so the server rests half the time.
            sleep(start.elapsed().min(MAX_DELAY)).await;
            delay = tokio::select! {
                () = sleep(delay) => (delay * 2).min(MAX_DELAY),
                () = self.new_waiter.notified() => FIRST_DELAY,
            };
        }
    }

    async fn poll(&self, ids: &[String]) -> Result<(), Error> {
        let results = &*self.results;
        for ids in ids.chunks(IDS_PER_QUERY) {
            let ids = &ids.iter().map(String::as_str).collect::<Vec<_>>();
            let select = |session: Arc<Session>| async move { results.select(&session, ids, READY).await };
            // The pool uses the id only in errors, and this query has no single id. Column 0 of a row is its task's id.
            for row in results.pool.run("", select).await? {
                let notice = results
                    .read(&row, &results.settings)
                    .map_or_else(Notice::Failed, |meta| Notice::Ready(Arc::new(meta)));
                self.waiters.notify(row.try_get(0).unwrap_or_default(), notice);
            }
        }
        Ok(())
    }
}
