//! The *record* of a call of a resumable task: all its checkpoints, as one result in the result store.

use std::sync::Arc;
use std::time::Duration;

use celeriac_protocol::{State, TaskHeaders, TaskMeta, Value, ValueError, from_value, repr, time, to_value};
use celeriac_results::{Error, ResultStore};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::scope::Scope;

const TIMEOUT: Duration = Duration::from_secs(10);

/// The id of the result that has a task's checkpoints.
pub fn checkpoint_id(task: &str) -> String {
    format!("{task}.checkpoint")
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// Version 1 lacks the scope's `orders`, `states` and `inner`.
    version: u32,
    /// The hash by [`call_of`], which tells the call from others with the same id.
    pub call: String,
    /// Tells it from calls with the same id and arguments: a random token of the sender, or the name of its process.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sender: Option<String>,
    /// The prefix of the keys that `Task::idempotency_key` returns.
    pub key: String,
    /// The retries and handovers of the message whose run has written it. A run gives way to a greater pair.
    pub message: (u32, u32),
    /// For the monitor: how often it has stopped, the name of its last checkpoint, and the repr of that cursor.
    pub handovers: u32,
    pub step: Option<String>,
    pub cursor: Option<String>,
    /// The key of a loop's last finished item. It becomes `cursor` only at a write, because a repr for each item is
    /// costly.
    #[serde(skip)]
    pub newer_cursor: Option<Value>,
    /// The checkpoints themselves. Their fields are stored beside these ones. serde's `flatten` would lose types such
    /// as decimals.
    #[serde(skip)]
    pub scope: Scope,
}

impl Record {
    pub(super) fn new(call: &str, key: Option<String>, sender: Option<String>) -> Self {
        let key = key.unwrap_or_else(|| Uuid::new_v4().to_string());
        Record { call: call.to_owned(), key, sender, ..Record::default() }
    }

    fn decode(value: Value) -> Option<Self> {
        let mut record =
            from_value::<Record>(value.clone()).ok().filter(|head| matches!(head.version, 1 | 2))?;
        record.scope = from_value(value).ok()?;
        // `place` is the step or loop at which the last run stopped. Where it is missing, the last checkpoint serves.
        record.scope.place = record.scope.place.or(record.step.clone());
        record.scope.enter(); // from now on, the scope expects this run to get back to `place`
        Some(record)
    }

    fn encode(mut self) -> Result<Value, ValueError> {
        self.version = 2;
        if let Some(key) = &self.newer_cursor {
            self.cursor = Some(repr::value(key).chars().take(200).collect());
        }
        let mut value = to_value(&self)?;
        if let (Value::Map(fields), Value::Map(scope)) = (&mut value, to_value(&self.scope)?) {
            // Only the scope inside a loop's item uses these two fields.
            for (name, field) in scope.into_iter().filter(|(name, _)| name != "item" && name != "before") {
                fields.insert(name, field);
            }
        }
        Ok(value)
    }
}

/// A hash of this id, and of the task's name, its number of replacements and its arguments.
pub(super) fn call_of(id: &str, headers: &TaskHeaders) -> String {
    let TaskHeaders { task, replaced_task_nesting, argsrepr, kwargsrepr, .. } = headers;
    let [args, kwargs] = [argsrepr, kwargsrepr].map(|text| text.as_deref().unwrap_or_default());
    let call = format!("{id}\n{task}\n{replaced_task_nesting}\n{args}\n{kwargs}");
    Uuid::new_v5(&Uuid::NAMESPACE_OID, call.as_bytes()).to_string()
}

pub(super) struct Store(pub Arc<dyn ResultStore>);

impl Store {
    /// The record unless it is missing or unreadable, and whether it is final, as after a failure of its task.
    pub(super) async fn read(&self, task: &str) -> Result<(Option<Record>, bool), Error> {
        // `fetch_part` keeps values that only Python has as JSON text. An invalid result counts as final.
        let meta = match self.in_time(self.0.fetch_part(&checkpoint_id(task))).await {
            Err(Error::Invalid { .. }) => return Ok((None, true)),
            meta => meta?,
        };
        Ok((Record::decode(meta.result), meta.state == State::Success))
    }

    /// A final record has the state `SUCCESS`, although its task has failed: some stores let only final states expire,
    /// and the other final states must hold an exception.
    pub(super) async fn write(&self, task: &str, record: Record, is_final: bool) -> Result<(), Error> {
        let id = checkpoint_id(task);
        let meta = TaskMeta {
            state: if is_final { State::Success } else { State::from_name("CHECKPOINT") },
            result: record
                .encode()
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
