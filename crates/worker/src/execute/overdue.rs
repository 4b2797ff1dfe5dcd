//! Goes on writing to a result store that is away, after a task has given up its slot.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use celeriac_protocol::TaskHeaders;
use futures_util::future::{BoxFuture, join_all};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::base::lock::lock;
use crate::request::label;

/// The most tasks whose writes wait. Each has had its slot for a while before.
const MAX_TASKS: usize = 1_000;
/// How long they may take when the worker ends.
const LAST_TIMEOUT: Duration = Duration::from_secs(5);

/// The last write of each task, by its id. A set aborts its write when it is dropped.
#[derive(Default)]
pub(crate) struct OverdueWrites(Mutex<HashMap<String, JoinSet<()>>>);

/// Logs a lost write when it is dropped, unless it is dismissed.
struct Unwritten(Option<String>);

impl OverdueWrites {
    /// Continues a write after the earlier ones of its task. It returns whether it has succeeded.
    pub(super) fn add(&self, what: &str, task: &TaskHeaders, write: BoxFuture<'static, bool>) {
        let mut unwritten = Unwritten(Some(format!("{what} of {}", label(task))));
        if self.len() >= MAX_TASKS && !self.has(task) {
            return;
        }
        let mut writes = lock(&self.0);
        let last = writes.entry(task.id.clone()).or_default();
        let mut earlier = std::mem::take(last);
        last.spawn(async move {
            earlier.join_next().await;
            if write.await {
                unwritten.dismiss();
            }
        });
    }

    pub(super) fn has(&self, task: &TaskHeaders) -> bool {
        lock(&self.0).get_mut(&task.id).is_some_and(is_running)
    }

    pub(super) fn len(&self) -> usize {
        let mut writes = lock(&self.0);
        writes.retain(|_, write| is_running(write));
        writes.len()
    }

    /// Gives up those that do not end soon.
    pub(super) async fn finish(&self) {
        let mut writes = std::mem::take(&mut *lock(&self.0));
        let _ = timeout(LAST_TIMEOUT, join_all(writes.values_mut().map(JoinSet::join_next))).await;
        join_all(writes.values_mut().map(JoinSet::shutdown)).await;
    }
}

fn is_running(write: &mut JoinSet<()>) -> bool {
    write.try_join_next();
    !write.is_empty()
}

impl Unwritten {
    fn dismiss(&mut self) {
        self.0 = None;
    }
}

impl Drop for Unwritten {
    fn drop(&mut self) {
        if let Some(what) = &self.0 {
            tracing::error!("The {what} is lost: the result store is unreachable");
        }
    }
}
