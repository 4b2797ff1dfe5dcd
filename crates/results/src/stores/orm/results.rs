//! Stores, reads and deletes results and saved groups, in Django's tables or in Celery's (the [`Layout`]). Conditions are
//! SQL, in which `stored` is the existing row. The condition `"true"` accepts every row.

use std::sync::Arc;
use std::time::Duration;

use celeriac_postgres_client::Fault;
use celeriac_protocol::result::Extended;
use celeriac_protocol::{State, TaskHeaders, TaskMeta, Value};
use tokio_postgres::Row;

use super::options::Options;
use super::rows::{self, READY, column};
use super::session::Session;
use super::sweep::Sweep;
use super::tables::Layout;
use super::{celery, django};
use crate::stores::shared::pool::Pool;
use crate::{Error, Report, Settings};

/// The stored states that a new one must not replace.
#[derive(Clone, Copy)]
pub(super) enum Protected {
    Final,
    Success,
    /// A success that was stored within this time, which means by another delivery of the same call. An older success
    /// belongs to an earlier call with the same id, and is replaced as in Python. Celery 5.7 never replaces a success,
    /// so in its tables this equals `Success`.
    SuccessWithin(Duration),
}

pub(super) struct Results {
    pub(super) pool: Pool<Options>,
    pub(super) settings: Settings,
    /// The condition for a row that counts as deleted.
    expired: String,
    sweep: Sweep,
}

impl Results {
    pub(super) fn new(pool: Pool<Options>, settings: Settings) -> Self {
        let expired = rows::expired(settings.expires().filter(|_| pool.options.cleanup));
        Results { pool, settings, expired, sweep: Sweep::default() }
    }

    /// Stores a state. `report` is given if a worker stores the state of a task that it runs.
    pub(super) async fn store(&self, meta: &TaskMeta, report: Option<Report<'_>>) -> Result<(), Error> {
        let is_delayed = report.is_some_and(|report| report.is_delayed);
        // A retry's message is sent before its state is stored, and a delayed write has waited for the store. In both
        // cases, another worker may have ended the task meanwhile.
        let may_be_outdated = meta.state == State::Retry || (is_delayed && !meta.state.is_ready());
        let protected = || match report {
            _ if may_be_outdated => Protected::Final,
            // A worker's success replaces any earlier one.
            Some(_) if meta.state == State::Success => Protected::SuccessWithin(Duration::ZERO),
            // The message was not redelivered, so a success from before this run belongs to an earlier call.
            Some(Report { first_run: Some(begun), .. }) => Protected::SuccessWithin(begun.elapsed()),
            _ => Protected::Success,
        };
        let store = |session: Arc<Session>| async move {
            self.write(&session, meta, report.map(|report| report.headers), protected()).await?;
            if self.pool.options.cleanup {
                let tables = [&session.tables.tasks.name, &session.tables.groups.name];
                self.sweep.run(&session, &tables, &self.expired).await;
            }
            Ok(())
        };
        self.pool.run(&meta.id, store).await
    }

    pub(super) async fn fetch(&self, id: &str, settings: &Settings) -> Result<TaskMeta, Error> {
        let found =
            self.pool.run(id, |session| async move { self.select(&session, &[id], "true").await }).await?;
        found.first().map_or_else(|| Ok(TaskMeta::pending(id)), |row| self.read(row, settings))
    }

    pub(super) async fn forget(&self, id: &str) -> Result<(), Error> {
        self.pool
            .run(id, |session| async move { rows::delete(session.client(), &session.tables.tasks, id).await })
            .await
    }

    pub(super) async fn save_group(&self, id: &str, group: &Value) -> Result<(), Error> {
        let save = |session: Arc<Session>| async move {
            let cells = match self.pool.options.layout {
                Layout::Django => django::result_cells(group, &self.settings),
                Layout::Celery { .. } => celery::group_cells(group, &session.tables, &self.settings),
            };
            rows::upsert(session.client(), &session.tables.groups, id, &cells.map_err(Fault::Unfit)?, "true")
                .await
        };
        self.pool.run(id, save).await
    }

    pub(super) async fn restore_group(&self, id: &str) -> Result<Option<Value>, Error> {
        let select = |session: Arc<Session>| async move {
            let condition = self.unexpired("true");
            rows::select(session.client(), &session.tables.groups, &[id], self.columns(), &condition).await
        };
        let Some(row) = self.pool.run(id, select).await?.pop() else { return Ok(None) };
        let group = match self.pool.options.layout {
            Layout::Django => django::read_result(&row, &self.settings),
            Layout::Celery { .. } => celery::read_result(&row, &self.settings),
        };
        let group = group.map_err(|reason| Error::invalid(id, reason))?;
        Ok(Some(group).filter(|group| !group.is_null()))
    }

    /// Writes the row of a task, unless the stored row is `protected` and has not expired.
    pub(super) async fn write(
        &self,
        session: &Session,
        meta: &TaskMeta,
        headers: Option<&TaskHeaders>,
        protected: Protected,
    ) -> Result<(), Fault> {
        let cells = match self.pool.options.layout {
            Layout::Django => django::task_cells(meta, headers, &self.settings),
            Layout::Celery { .. } => celery::task_cells(meta, &session.tables, &self.settings),
        };
        let protected = match protected {
            Protected::Final => READY.to_owned(),
            Protected::SuccessWithin(time) if !celery::is_5_7(&session.tables) => {
                format!("stored.status = 'SUCCESS' AND stored.date_done > now() - {}", rows::interval(time))
            }
            Protected::SuccessWithin(_) | Protected::Success => "stored.status = 'SUCCESS'".to_owned(),
        };
        let condition = format!("({protected}) IS NOT TRUE OR {}", self.expired);
        let cells = cells.map_err(Fault::Unfit)?;
        rows::upsert(session.client(), &session.tables.tasks, &meta.id, &cells, &condition).await
    }

    /// The rows of those tasks that meet `condition`.
    pub(super) async fn select(
        &self,
        session: &Session,
        ids: &[&str],
        condition: &str,
    ) -> Result<Vec<Row>, Fault> {
        rows::select(session.client(), &session.tables.tasks, ids, self.columns(), &self.unexpired(condition))
            .await
    }

    /// Decodes a row of [`select`](Self::select).
    pub(super) fn read(&self, row: &Row, settings: &Settings) -> Result<TaskMeta, Error> {
        let id: &str = row.try_get(0).unwrap_or_default();
        let read = || {
            let meta = match self.pool.options.layout {
                Layout::Django => django::read_task(row, settings)?,
                Layout::Celery { .. } => celery::read_task(row, settings)?,
            };
            let state = column(row, "status")?.map(State::from_name).unwrap_or_default();
            Ok(TaskMeta {
                id: id.to_owned(),
                traceback: column(row, "traceback")?,
                date_done: rows::date_done(row).filter(|_| state.is_ready()),
                state,
                extended: meta.extended.filter(|extended| *extended != Extended::default()),
                ..meta
            })
        };
        read().map_err(|reason: String| Error::invalid(id, reason))
    }

    fn columns(&self) -> &'static [&'static str] {
        match self.pool.options.layout {
            Layout::Django => django::COLUMNS,
            Layout::Celery { .. } => celery::COLUMNS,
        }
    }

    fn unexpired(&self, condition: &str) -> String {
        format!("{condition} AND ({}) IS NOT TRUE", self.expired)
    }
}
