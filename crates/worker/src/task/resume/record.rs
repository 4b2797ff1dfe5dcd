//! The checkpoints of a call, as one result in the store.

use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::{Map, State, TaskHeaders, TaskMeta, from_value, time, to_value};
use celeriac_results::{Error, ResultStore};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

const VERSION: u32 = 1;
const TIMEOUT: Duration = Duration::from_secs(10);

/// The id of the result that has a task's checkpoints.
#[doc(hidden)]
pub fn checkpoint_id(task: &str) -> String {
    format!("{task}.checkpoint")
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Record {
    version: u32,
    /// Tells it from other calls with its id.
    pub call: String,
    /// The beginning of its idempotency keys.
    pub key: String,
    /// The retries and handovers of the message whose run has written it.
    pub message: (u32, u32),
    /// For the monitor: how often it has stopped, the name of its last checkpoint, and the repr of that cursor.
    pub handovers: u32,
    pub step: Option<String>,
    pub cursor: Option<String>,
    /// By name: the values of finished steps, the keys of the last finished items, and the loops that have ended.
    pub steps: Map,
    pub cursors: Map,
    pub loops: Map,
}

impl Record {
    pub(super) fn new(call: &str, key: Option<&str>) -> Self {
        let key = key.map_or_else(|| Uuid::new_v4().to_string(), str::to_owned);
        Record { version: VERSION, call: call.to_owned(), key, ..Record::default() }
    }
}

pub(super) fn call_of(id: &str, headers: &TaskHeaders) -> String {
    let TaskHeaders { task, replaced_task_nesting, argsrepr, kwargsrepr, .. } = headers;
    let [args, kwargs] = [argsrepr, kwargsrepr].map(|text| text.as_deref().unwrap_or_default());
    let call = format!("{id}\n{task}\n{replaced_task_nesting}\n{args}\n{kwargs}");
    Uuid::new_v5(&Uuid::NAMESPACE_OID, call.as_bytes()).to_string()
}

pub(super) struct Store(pub Arc<dyn ResultStore>);

impl Store {
    /// The record unless it is missing or unreadable, and whether its task has failed.
    pub(super) async fn read(&self, task: &str) -> Result<(Option<Record>, bool), Error> {
        let meta = match self.in_time(self.0.fetch_part(&checkpoint_id(task))).await {
            Err(Error::Invalid { .. }) => return Ok((None, true)),
            meta => meta?,
        };
        let record = from_value::<Record>(meta.result).ok().filter(|record| record.version == VERSION);
        Ok((record, meta.state == State::Success))
    }

    /// Some stores let only final states expire, and the other final states must hold an exception.
    pub(super) async fn write(&self, task: &str, record: &Record, is_final: bool) -> Result<(), Error> {
        let id = checkpoint_id(task);
        let meta = TaskMeta {
            state: if is_final { State::Success } else { State::from_name("CHECKPOINT") },
            result: to_value(record)
                .map_err(|error| Error::Encode { id: id.clone(), reason: error.to_string() })?,
            date_done: Some(time::iso(chrono::Utc::now())),
            ..TaskMeta::pending(&id)
        };
        self.in_time(self.0.store(&meta, None)).await
    }

    pub(super) async fn remove(&self, task: &str) -> Result<(), Error> {
        self.in_time(self.0.forget(&checkpoint_id(task))).await
    }

    async fn in_time<T>(&self, request: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let silent = |_| Error::Unavailable { store: self.0.display_url(), reason: "no answer".to_owned() };
        tokio::time::timeout(TIMEOUT, request).await.map_err(silent)?
    }
}
