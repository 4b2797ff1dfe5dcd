//! Where the broker's database has the results too, all that a task leaves behind is one commit: its result, its next
//! steps, its count in a chord and its acknowledgement. That is the task's *end*.
//!
//! While a future runs under [`collecting`], the transport and the result store add their messages and writes to a
//! [`Batch`] instead of making them. The task's [`Run`] then commits that batch.

use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use celeriac_protocol::Message;
use tokio::task::futures::TaskLocalFuture;

use crate::Error;
use crate::lock::lock;

tokio::task_local! {
    static COLLECTOR: Option<Arc<Collector>>;
}

/// Messages and writes in the format of `sql/broker/sending.sql`.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Batch {
    /// The JSON objects with their facts, with commas between them.
    facts: String,
    bytes: Vec<u8>,
}

/// Takes the messages and writes that are meant for one database.
#[derive(Debug)]
pub struct Collector {
    database: Arc<str>,
    /// It is `None` once the end is committed, so that later writes are made as usual.
    batch: Mutex<Option<Batch>>,
}

/// Begins the runs of a session's tasks.
pub trait Commits: Send + Sync {
    /// Identifies the database, as a result store does.
    fn database(&self) -> &Arc<str>;

    /// Call it before the delivery is settled. A task from the limit store has no tag.
    fn begin(&self, tag: Option<u64>, start: Start) -> Arc<dyn Run>;
}

/// A task that starts.
pub struct Start {
    pub task: Arc<dyn Received>,
    /// The worker's name.
    pub worker: Arc<str>,
    /// Whether its end does not depend on its message, which is usually acknowledged now.
    pub is_early: bool,
    pub entry: Option<Arc<HeldEntry>>,
}

/// A task from a limit store that shares its schema with the task's broker. Its permit stands for the ownership of a row.
#[derive(Debug)]
pub struct HeldEntry {
    /// These three say which row it has been, as in a [`HeldRow`](crate::HeldRow).
    pub database: String,
    pub schema: String,
    pub row: i64,
    pub id: String,
    pub permit: String,
}

/// A task that a worker has received. Most runs never need its details or its message.
pub trait Received: Send + Sync {
    fn id(&self) -> &str;
    fn queue(&self) -> &Arc<str>;
    /// The JSON that `sql/results/writes.sql` describes.
    fn details(&self, worker: &str) -> Vec<u8>;
    fn message(&self) -> Message;
}

/// One run of a task. It outlasts the connection that has delivered the task. The database shows it as running until it
/// is dropped.
#[async_trait]
pub trait Run: Send + Sync {
    /// Commits the end.
    ///
    /// # Errors
    /// After a recoverable one the outcome is unknown, and another attempt is safe.
    async fn commit(&self, end: &End) -> Result<Verdict, Error>;

    /// Keeps the task's message with its stored failure, unless its end has done so. It is written later.
    fn keep_failed(&self);
}

/// The end of a task.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct End {
    pub batch: Batch,
    /// Whether the commit acknowledges a late task. It does not while code of the app has yet to run.
    pub acknowledges: bool,
    pub has_failed: bool,
    /// Whether the task's own code may have sent a message, which a failover can lose.
    pub may_have_sent: bool,
}

/// What has become of an end (`sql/broker/ends.sql`). Only the first kind has changed anything.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Committed,
    /// Its message has had its end, by an earlier attempt or an earlier run.
    Repeated,
    /// Its message is another worker's or gone, or has to return to its queue.
    Unowned,
    /// It has the last part of this chord, so it needs the chord's body too.
    Completes(String),
}

impl Batch {
    /// A batch that Python has made, with the facts as a JSON list.
    pub fn from_list(facts: &str, bytes: Vec<u8>) -> Option<Self> {
        Some(Batch { facts: facts.strip_prefix('[')?.strip_suffix(']')?.to_owned(), bytes })
    }

    /// Adds a message or a write. Its facts are a JSON object, which has the lengths of the two parts.
    pub fn push(&mut self, facts: &str, envelope: &[u8], body: &[u8]) {
        if !self.is_empty() {
            self.facts.push(',');
        }
        self.facts.push_str(facts);
        self.bytes.extend_from_slice(envelope);
        self.bytes.extend_from_slice(body);
    }

    pub fn append(&mut self, other: &Batch) {
        if !other.is_empty() {
            self.push(&other.facts, &other.bytes, &[]);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.facts.is_empty()
    }

    /// The facts as a JSON list.
    pub fn facts(&self) -> String {
        format!("[{}]", self.facts)
    }

    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn size(&self) -> usize {
        self.facts.len() + self.bytes.len()
    }
}

impl Collector {
    pub fn new(database: Arc<str>) -> Arc<Self> {
        Arc::new(Collector { database, batch: Mutex::new(Some(Batch::default())) })
    }

    /// The one that takes what the current future writes to this database.
    pub fn of(database: &str) -> Option<Arc<Self>> {
        let current = COLLECTOR.try_with(Option::clone).ok()??;
        (*current.database == *database && current.is_open()).then_some(current)
    }

    pub fn is_open(&self) -> bool {
        lock(&self.batch).is_some()
    }

    pub fn add(&self, more: &Batch) {
        lock(&self.batch).iter_mut().for_each(|batch| batch.append(more));
    }

    /// Takes what it has collected so far, and goes on collecting.
    pub fn take(&self) -> Batch {
        lock(&self.batch).as_mut().map(std::mem::take).unwrap_or_default()
    }

    pub fn close(&self) {
        *lock(&self.batch) = None;
    }
}

/// Runs a future whose messages and writes go to this collector, if there is one.
pub fn collecting<F: Future>(
    collector: impl Into<Option<Arc<Collector>>>,
    future: F,
) -> TaskLocalFuture<Option<Arc<Collector>>, F> {
    COLLECTOR.scope(collector.into(), future)
}
