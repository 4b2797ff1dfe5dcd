//! What a result store in the broker's own database has recorded. Without such a store, it knows only waiting tasks.

use async_trait::async_trait;
use celeriac_protocol::Message;

use crate::Error;

/// A row of the view `task`. Times are seconds since 1970.
#[derive(Debug, Clone, Default)]
pub struct TaskRecord {
    /// `waiting`, `scheduled`, `running`, `lost`, `succeeded`, `failed` or `revoked`.
    pub status: String,
    pub name: Option<String>,
    pub queue: Option<String>,
    pub worker: Option<String>,
    pub argsrepr: Option<String>,
    pub kwargsrepr: Option<String>,
    pub parent_id: Option<String>,
    pub root_id: Option<String>,
    pub group_id: Option<String>,
    /// Its result as JSON, or its error.
    pub outcome: Option<String>,
    pub traceback: Option<String>,
    pub retried_as: Option<String>,
    pub sent: Option<f64>,
    pub due: Option<f64>,
    pub started: Option<f64>,
    pub ended: Option<f64>,
    pub retries: u32,
    /// Whether it has failed, and its row keeps its message.
    pub can_retry: bool,
}

/// A failed task whose row keeps its message. Times are seconds since 1970.
#[derive(Debug, Clone)]
pub struct FailedRecord {
    pub message: Message,
    pub queue: String,
    pub worker: String,
    pub error: String,
    pub traceback: String,
    pub failed: f64,
    /// It is infinite if results never expire.
    pub expires: f64,
}

/// The outcome of [`TaskRecords::retry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retried {
    Now,
    /// Somebody has already retried the task, or has deleted its message.
    Never,
    /// No row has kept its message.
    NotKept,
}

/// The methods that list or count failed tasks leave out those that a queue has, such as `celeriac.failed`.
#[async_trait]
pub trait TaskRecords: Send + Sync {
    async fn find(&self, id: &str) -> Result<Option<TaskRecord>, Error>;

    /// Counts the failed tasks, up to `most`.
    async fn count_failed(&self, most: u32) -> Result<u64, Error>;

    /// The ids of the `newest` failed tasks, oldest first. With `among`, it looks only at those.
    async fn failed_ids(&self, among: Option<&[String]>, newest: u32) -> Result<Vec<String>, Error>;

    /// Those of these failed tasks that are still kept, oldest first. Without `has_bodies`, their bodies are empty.
    async fn failed(&self, ids: &[String], has_bodies: bool) -> Result<Vec<FailedRecord>, Error>;

    /// Sends a failed task again under a new UUID, and deletes its kept message, in one commit.
    async fn retry(&self, id: &str, new_id: &str) -> Result<Retried, Error>;

    /// Deletes the kept message of a failed task. Its result stays.
    async fn discard_failed(&self, id: &str) -> Result<(), Error>;
}
