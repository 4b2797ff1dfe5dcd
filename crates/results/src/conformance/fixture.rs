use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_protocol::TaskMeta;
use celeriac_protocol::codec::{Accept, Serializer};

use crate::{Error, ReplyTo, ResultStore, Settings};

/// The time after which a test fails.
pub const DEADLINE: Duration = Duration::from_secs(60);

/// Opens stores of one kind.
#[async_trait]
pub trait Fixture: Send + Sync {
    /// Opens two handles of one empty store. They should be as independent as those of two processes.
    async fn open(&self, settings: Settings) -> Stores;

    /// What the store keeps of a result, if the tables of another program have no place for some fields.
    fn kept(&self, meta: TaskMeta) -> TaskMeta {
        meta
    }

    /// Whether the store writes results with `result_serializer`.
    fn uses_serializer(&self) -> bool {
        true
    }
}

/// Two handles of one store.
pub struct Stores {
    /// Sends tasks and reads results.
    pub caller: Arc<dyn ResultStore>,
    /// Runs tasks and stores results.
    pub worker: Arc<dyn ResultStore>,
}

impl fmt::Debug for Stores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Stores({})", self.caller.display_url())
    }
}

impl Stores {
    /// Whether the store sends results as messages. These have fewer fields, reach a single caller, and are
    /// not kept.
    pub fn replies(&self) -> bool {
        self.caller.reply_to().is_some()
    }

    /// Stores a result as a worker does for a call of `caller`.
    pub async fn store(&self, meta: &TaskMeta) -> Result<(), Error> {
        let reply_to = self.caller.reply_to().map(|queue| ReplyTo { queue, correlation_id: meta.id.clone() });
        self.worker.store(meta, reply_to.as_ref()).await
    }

    /// Expects a call, and stores its result.
    pub(super) async fn call(&self, meta: &TaskMeta) {
        self.caller.expect(&meta.id).await.unwrap();
        self.store(meta).await.unwrap();
    }

    /// Fetches a state.
    pub(super) async fn fetch(&self, id: &str) -> TaskMeta {
        self.comparable(self.caller.fetch(id).await.expect("fetch"))
    }

    /// Removes the date from a state in an ORM's table, where it is the time at which the row was written.
    pub(super) fn comparable(&self, meta: TaskMeta) -> TaskMeta {
        let is_of_row = matches!(self.caller.name(), "django-db" | "db+postgresql");
        if is_of_row { TaskMeta { date_done: None, ..meta } } else { meta }
    }

    /// Fetches a state until it passes `test`.
    pub async fn fetch_until(&self, id: &str, test: impl Fn(&TaskMeta) -> bool) -> TaskMeta {
        let poll = async {
            loop {
                let meta = self.fetch(id).await;
                if test(&meta) {
                    return meta;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(DEADLINE, poll).await.unwrap_or_else(|_| panic!("{id} never got there"))
    }

    /// Waits for a result.
    pub async fn wait(&self, id: &str) -> TaskMeta {
        let wait = tokio::time::timeout(DEADLINE, self.caller.wait(id));
        self.comparable(wait.await.unwrap_or_else(|_| panic!("{id} never became ready")).expect("wait"))
    }

    /// Closes both handles.
    pub async fn close(&self) {
        self.caller.close().await;
        self.worker.close().await;
    }
}

/// A unique id.
pub fn id() -> String {
    uuid::Uuid::new_v4().to_string()
}

/// Settings with which a store writes and reads a single serializer.
pub(super) fn settings(serializer: &str) -> Settings {
    Settings {
        serializer: Serializer::from_name(serializer).expect("a serializer's name"),
        accept: Accept::new([serializer]).expect("a serializer's name"),
        ..Settings::default()
    }
}
