//! Reads results. Concurrent reads are combined into one command.
//!
//! The first caller spawns a task, and others add their requests until it begins. If the runtime of the task
//! ends before that, the callers try again.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use celeriac_protocol::TaskMeta;
use redis::{Cmd, Value};
use tokio::sync::oneshot;

use super::connection::Connection;
use super::denial;
use super::keys::Keys;
use crate::{Error, Settings};

/// The maximum number of results that one command reads.
const BATCH_SIZE: usize = 1_000;

/// A task id, and where its result is sent.
type Request = (String, oneshot::Sender<Result<TaskMeta, Error>>);

pub(super) struct Fetcher {
    connection: Arc<Connection>,
    keys: Arc<Keys>,
    settings: Arc<Settings>,
    /// The requests for the next task; `None` if there is no such task.
    requests: Mutex<Option<Vec<Request>>>,
}

/// The task that reads results. Until it takes the requests, callers add theirs.
struct FetchTask {
    fetcher: Arc<Fetcher>,
    has_requests: bool,
}

impl FetchTask {
    async fn run(mut self) {
        self.fetcher.clone().fetch_all(&mut self).await;
    }

    fn take_requests(&mut self) -> Vec<Request> {
        self.has_requests = false;
        self.fetcher.lock().take().unwrap_or_default()
    }
}

impl Drop for FetchTask {
    /// If the runtime ends before the task has taken the requests, this drops them. Their callers then try
    /// again.
    fn drop(&mut self) {
        if self.has_requests {
            self.take_requests();
        }
    }
}

impl Fetcher {
    pub(super) fn new(connection: Arc<Connection>, keys: Arc<Keys>, settings: Arc<Settings>) -> Arc<Self> {
        Arc::new(Fetcher { connection, keys, settings, requests: Mutex::new(None) })
    }

    pub(super) async fn fetch(self: &Arc<Self>, id: &str) -> Result<TaskMeta, Error> {
        loop {
            let (sender, result) = oneshot::channel();
            let is_first = {
                let mut requests = self.lock();
                let is_first = requests.is_none();
                requests.get_or_insert_default().push((id.to_owned(), sender));
                is_first
            };
            if is_first {
                // A separate task, because other callers depend on it even if this one is dropped.
                tokio::spawn(FetchTask { fetcher: Arc::clone(self), has_requests: true }.run());
            }
            if let Ok(result) = result.await {
                return result;
            }
            // The task has ended with its runtime.
        }
    }

    async fn fetch_all(&self, task: &mut FetchTask) {
        // Yield as long as other callers add requests. A caller with many requests may be interrupted by the
        // runtime.
        let mut previous = 0;
        loop {
            tokio::task::yield_now().await;
            let count = self.lock().as_ref().map_or(0, Vec::len);
            if count <= previous || count >= BATCH_SIZE {
                break;
            }
            previous = count;
        }
        let mut requests = task.take_requests();
        while !requests.is_empty() {
            let rest = requests.split_off(requests.len().min(BATCH_SIZE));
            let (ids, senders): (Vec<_>, Vec<_>) = requests.into_iter().unzip();
            for (result, sender) in self.fetch_batch(&ids).await.into_iter().zip(senders) {
                let _ = sender.send(result);
            }
            requests = rest;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Vec<Request>>> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn fetch_batch(&self, ids: &[String]) -> Vec<Result<TaskMeta, Error>> {
        // Only GET reports a key of another type.
        let mut get = Cmd::new();
        get.arg(if ids.len() == 1 { "GET" } else { "MGET" });
        for id in ids {
            get.arg(self.keys.result(id));
        }
        match self.connection.query(&get).await {
            Ok(Ok(Value::Array(all))) if all.len() == ids.len() && ids.len() > 1 => {
                all.into_iter().zip(ids).map(|(value, id)| self.decode(id, value)).collect()
            }
            Ok(Ok(value)) => ids.iter().map(|id| self.decode(id, value.clone())).collect(),
            Ok(Err(error)) if error.code() == Some("WRONGTYPE") => {
                let invalid = |id: &String| Error::Invalid { id: id.clone(), reason: error.to_string() };
                ids.iter().map(|id| Err(invalid(id))).collect()
            }
            Ok(Err(error)) => {
                let error = denial::of_command(self.connection.unavailable(&error), &get);
                ids.iter().map(|_| Err(error.clone())).collect()
            }
            Err(error) => ids.iter().map(|_| Err(error.clone())).collect(),
        }
    }

    fn decode(&self, id: &str, value: Value) -> Result<TaskMeta, Error> {
        match value {
            Value::Nil => Ok(TaskMeta::pending(id)),
            Value::BulkString(data) => self.settings.decode(id, data),
            other => Err(Error::Invalid {
                id: id.to_owned(),
                reason: format!("unexpected reply from Redis: {other:?}"),
            }),
        }
    }
}
