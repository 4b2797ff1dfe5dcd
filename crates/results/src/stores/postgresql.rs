//! Results in celeriac's own schema of PostgreSQL, for `postgresql://`. The logic is SQL that Python's backend shares
//! (`python/celeriac/postgres/sql/results`). `orm.rs` has the store for the tables of Django and SQLAlchemy.
//!
//! ```text
//!  store, chords ──▶ Write ──▶ Writer, or the Collector of a task's end ──┐
//!  fetch, status ────────────▶ Reader ────────────────────────────────────┼──▶ one connection
//!  wait ─────────────────────▶ Watcher ◀── notifications ─────────────────┘
//! ```
//!
//! | file | job |
//! |---|---|
//! | `connection` | reads the URL, connects, and installs the schema |
//! | `write` | the format of each kind of write |
//! | `writer` | commits concurrent writes together |
//! | `reader` | reads the results, or the statuses, of concurrent callers together |
//! | `header` | reads the parts of a chord |
//! | `watcher`, `schedule` | look for the results of all callers that wait, and say when |

mod connection;
mod header;
mod reader;
mod schedule;
mod watcher;
mod write;
mod writer;

use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::BrokerUrl;
use celeriac_broker::commit::Collector;
use celeriac_protocol::{TaskMeta, Value};
use tokio_postgres::types::Type;

use self::connection::{Connection, storable};
use self::reader::{Results, Statuses};
use self::watcher::Watcher;
use self::write::Write;
use self::writer::Writer;
use super::shared::batcher::Batcher;
use super::shared::groups;
use crate::{ChordHeader, ChordPart, Error, ReplyTo, Report, ResultStore, Settings, TaskStatus};

pub(super) struct PostgresqlStore {
    connection: Arc<Connection>,
    database: String,
    settings: Settings,
    writer: Arc<Batcher<Writer>>,
    results: Arc<Batcher<Results>>,
    statuses: Arc<Batcher<Statuses>>,
    watcher: Arc<Watcher>,
}

impl PostgresqlStore {
    /// Reads the URL and libpq's environment variables. It connects when it is first used.
    pub(super) fn open(url: &BrokerUrl, settings: Settings) -> Result<Self, Error> {
        let connection = Arc::new(Connection::open(url)?);
        Ok(PostgresqlStore {
            database: connection.options.database(),
            writer: Batcher::new(Writer(Arc::clone(&connection))),
            results: Batcher::new(Results(Arc::clone(&connection))),
            statuses: Batcher::new(Statuses(Arc::clone(&connection))),
            watcher: Watcher::new(Arc::clone(&connection), settings.clone()),
            connection,
            settings,
        })
    }

    /// Makes a write, or leaves it to the commit of the task's end. Returns whether the caller has to send a chord's body.
    async fn write(&self, write: Write) -> Result<bool, Error> {
        if let Some(collector) = Collector::of(&self.database) {
            collector.add(&write.batch);
            return Ok(false);
        }
        self.writer.insist(Arc::new(write)).await
    }

    async fn read<T, F>(&self, id: &str, operation: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.connection.read(&self.settings.retry, id, operation).await
    }

    async fn fetch_with(&self, id: &str, settings: &Settings) -> Result<TaskMeta, Error> {
        let data = self.read(id, || self.results.insist(storable(id))).await?;
        data.map_or_else(|| Ok(TaskMeta::pending(id)), |data| settings.decode(id, data))
    }
}

#[async_trait]
impl ResultStore for PostgresqlStore {
    fn name(&self) -> &'static str {
        "postgresql"
    }

    fn display_url(&self) -> String {
        self.connection.display_url.clone()
    }

    fn database(&self) -> Option<&str> {
        Some(&self.database)
    }

    async fn store(&self, meta: &TaskMeta, _reply_to: Option<&ReplyTo>) -> Result<(), Error> {
        self.write(Write::state(meta, None, &self.settings)?).await.map(drop)
    }

    fn report<'a>(
        &'a self,
        meta: &'a TaskMeta,
        report: Report<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'a>> {
        Box::pin(async move { self.write(Write::state(meta, Some(report), &self.settings)?).await.map(drop) })
    }

    async fn fetch(&self, id: &str) -> Result<TaskMeta, Error> {
        self.fetch_with(id, &self.settings).await
    }

    async fn fetch_part(&self, id: &str) -> Result<TaskMeta, Error> {
        self.fetch_with(id, &self.settings.for_parts()).await
    }

    async fn status(&self, id: &str) -> Result<TaskStatus, Error> {
        let name = self.read(id, || self.statuses.insist(storable(id))).await?;
        let Some(name) = name else { return Ok(TaskStatus::Unknown) };
        TaskStatus::from_name(&name)
            .ok_or_else(|| Error::invalid(id, format!("its status {name} is unknown")))
    }

    async fn wait(&self, id: &str) -> Result<TaskMeta, Error> {
        self.read(id, || self.watcher.wait(id, self)).await
    }

    async fn forget(&self, id: &str) -> Result<(), Error> {
        self.write(Write::forget(id)?).await.map(drop)
    }

    async fn chord_part(&self, part: &ChordPart<'_>) -> Result<Option<ChordHeader>, Error> {
        if !self.write(Write::part(part, &self.settings)?).await? {
            return Ok(None);
        }
        let header = self.chord_header(part.group, &[]).await?;
        // Another run of this part may have sent the body meanwhile, and deleted the parts.
        Ok(header::is_open(&self.connection, part.group).await?.then_some(header))
    }

    async fn chord_header(&self, group: &str, uncounted: &[ChordPart<'_>]) -> Result<ChordHeader, Error> {
        header::read(&self.connection, &self.settings.for_parts(), group, uncounted).await
    }

    async fn set_chord_size(&self, group: &str, size: usize) -> Result<(), Error> {
        self.write(Write::chord(group, size, &self.settings)?).await.map(drop)
    }

    async fn chord_done(&self, group: &str) -> Result<(), Error> {
        self.write(Write::chord_done(group, &self.settings)?).await.map(drop)
    }

    async fn save_group(&self, id: &str, results: &Value) -> Result<(), Error> {
        self.write(Write::group(id, results, &self.settings)?).await.map(drop)
    }

    async fn restore_group(&self, id: &str) -> Result<Option<Value>, Error> {
        let (sql, name) = ("SELECT @schema@.read_group($1)", storable(id));
        let select = || async { self.connection.value(id, sql, &[(&name, Type::TEXT)]).await };
        let data: Option<Vec<u8>> = self.read(id, select).await?;
        data.map(|data| groups::decode(&self.settings, id, data)).transpose()
    }

    async fn close(&self) {
        self.connection.close();
    }
}
