//! Results in PostgreSQL, in the tables of django-celery-results or in those of Celery's database backend, which
//! Python reaches by Django's ORM or by SQLAlchemy. `postgresql.rs` has the store in celeriac's own schema.
//!
//! | file | job |
//! |---|---|
//! | `options` | reads the URL |
//! | `session` | connects |
//! | `tables`, `rows`, `results` | find the tables, and read and write their rows |
//! | `django`, `celery`, `pickle` | the content of the columns |
//! | `poller` | one query for all callers that wait |
//! | `chords` | counts the parts of chords, and grants the *claim*: a lease on calling the body |
//!
//! PgBouncer may run each transaction on another server connection. So the store uses no named prepared statements, and
//! no setting or lock outlasts its transaction.

mod celery;
mod chords;
mod django;
mod options;
mod pickle;
mod poller;
mod results;
mod rows;
mod session;
mod sweep;
mod tables;

use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::BrokerUrl;
use celeriac_protocol::{TaskMeta, Value};

use self::chords::Chords;
use self::options::Options;
use self::poller::Poller;
use self::results::Results;
use self::tables::Layout;
use super::shared::pool::Pool;
use crate::chord::{ANONYMOUS, Claim};
use crate::{ChordHeader, ChordPart, Error, ReplyTo, Report, ResultStore, Settings};

pub(super) struct OrmStore {
    results: Arc<Results>,
    poller: Arc<Poller>,
    chords: Chords,
}

impl OrmStore {
    /// Reads the URL and libpq's environment variables. It connects when it is first used.
    pub(super) fn open(url: &BrokerUrl, settings: Settings) -> Result<Self, Error> {
        let options = Options::read(url).map_err(|reason| Error::Url { url: url.to_string(), reason })?;
        for setting in &options.address.ignored {
            tracing::warn!("The result store {url} ignores {setting}");
        }
        let (size, timeout) = (options.pool_size, options.query_timeout);
        let results = Arc::new(Results::new(Pool::new(options, url.to_string(), size, timeout), settings));
        let (poller, chords) = (Poller::new(Arc::clone(&results)), Chords::new(Arc::clone(&results)));
        Ok(OrmStore { results, poller, chords })
    }

    async fn read<T, F>(&self, id: &str, operation: impl FnMut() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        self.results.pool.read(&self.results.settings.retry, id, operation).await
    }
}

#[async_trait]
impl ResultStore for OrmStore {
    fn name(&self) -> &'static str {
        match self.results.pool.options.layout {
            Layout::Django => "django-db",
            Layout::Celery { .. } => "db+postgresql",
        }
    }

    fn display_url(&self) -> String {
        self.results.pool.display_url.clone()
    }

    async fn store(&self, meta: &TaskMeta, _reply_to: Option<&ReplyTo>) -> Result<(), Error> {
        self.results.store(meta, None).await
    }

    fn report<'a>(
        &'a self,
        meta: &'a TaskMeta,
        report: Report<'a>,
    ) -> Pin<Box<dyn Future<Output = Result<(), Error>> + Send + 'a>> {
        Box::pin(self.results.store(meta, Some(report)))
    }

    async fn fetch(&self, id: &str) -> Result<TaskMeta, Error> {
        self.read(id, || self.results.fetch(id, &self.results.settings)).await
    }

    async fn fetch_part(&self, id: &str) -> Result<TaskMeta, Error> {
        // The result only passes on to the body of a chord, so values that Rust cannot represent stay JSON text.
        let settings = self.results.settings.for_parts();
        self.read(id, || self.results.fetch(id, &settings)).await
    }

    async fn wait(&self, id: &str) -> Result<TaskMeta, Error> {
        self.read(id, || self.poller.wait(id, self)).await
    }

    async fn forget(&self, id: &str) -> Result<(), Error> {
        self.results.forget(id).await
    }

    async fn chord_part(&self, part: &ChordPart<'_>) -> Result<Option<ChordHeader>, Error> {
        self.claim_chord(part, ANONYMOUS).await
    }

    async fn claim_chord(&self, part: &ChordPart<'_>, claimant: &str) -> Result<Option<ChordHeader>, Error> {
        // `wait` repeats the call while another worker has the claim. It returns `None` if there is no body to call.
        Claim::wait(|| self.chords.count(part, claimant)).await
    }

    async fn renew_chord_claim(&self, group: &str, claimant: &str) -> Result<bool, Error> {
        Ok(Claim::wait(|| self.chords.renew(group, claimant)).await?.is_some())
    }

    async fn set_chord_size(&self, group: &str, size: usize) -> Result<(), Error> {
        self.chords.set_size(group, size).await
    }

    fn needs_chord_members(&self) -> bool {
        true
    }

    async fn set_chord_members(&self, group: &str, ids: &[String]) -> Result<bool, Error> {
        match self.results.pool.options.layout {
            Layout::Django => self.chords.set_members(group, ids).await.map(|()| true),
            // Python's workers count no parts in these tables. False tells the caller to use `celery.chord_unlock`.
            Layout::Celery { .. } => Ok(false),
        }
    }

    async fn chord_done(&self, group: &str) -> Result<(), Error> {
        self.chords.finish(group).await
    }

    async fn save_group(&self, id: &str, results: &Value) -> Result<(), Error> {
        self.results.save_group(id, results).await
    }

    async fn restore_group(&self, id: &str) -> Result<Option<Value>, Error> {
        self.read(id, || self.results.restore_group(id)).await
    }

    async fn close(&self) {
        self.results.pool.close();
    }
}
