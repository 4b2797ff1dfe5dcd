//! A *link*: one socket to the server, which several connections share. Without a pooler, calls follow each other without
//! waiting for answers.
//!
//! A pooler may give each call another server process. So no statement is prepared by name, and no call leaves state.

mod silence;
mod target;
mod unanswered;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_broker::lock::lock;
use celeriac_postgres_client::{Backend, Fault, Session};
use tokio::sync::{broadcast, watch};
use tokio_postgres::Row;
use tokio_postgres::error::{Severity, SqlState};
use tokio_postgres::types::{FromSql, ToSql, Type};

pub(crate) use self::target::Target;
use self::unanswered::Unanswered;

/// The timeout makes the server drop a frozen listener, which would otherwise block its queue of notifications.
const LISTEN: &str = "SET tcp_user_timeout = 30000; LISTEN @schema@";
/// The errors that end a link: the server has become a standby, or the schema is gone. A new link then looks for a
/// primary that has the schema.
const ENDS: [SqlState; 5] = [
    // A restore from a dump has created a table, but not yet its unique key.
    SqlState::INVALID_COLUMN_REFERENCE,
    SqlState::READ_ONLY_SQL_TRANSACTION,
    SqlState::INVALID_SCHEMA_NAME,
    SqlState::UNDEFINED_TABLE,
    SqlState::UNDEFINED_FUNCTION,
];

pub(crate) type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

pub(crate) struct Link {
    pub target: Arc<Target>,
    /// The session while it is open, and then why it has ended.
    state: watch::Sender<Result<Arc<Session>, Error>>,
    /// The server's process behind the socket. Its id is unknown behind a pooler.
    backend: Backend,
    unanswered: Mutex<Unanswered>,
}

impl Link {
    /// Connects to a primary that has the schema. Call it on the transport's runtime.
    pub(crate) async fn open(target: Arc<Target>) -> Result<Arc<Self>, Error> {
        let (session, backend) = target.connect().await?;
        let mut end = session.end.clone();
        let state = watch::Sender::new(Ok(Arc::new(session)));
        let link = Arc::new(Link { target, state, backend, unanswered: Mutex::default() });
        let weak = Arc::downgrade(&link);
        tokio::spawn(async move {
            let reason = tokio::select! {
                ended = end.wait_for(Option::is_some) => ended.ok().and_then(|reason| reason.clone()),
                reason = Link::until_dead(&weak) => reason, // it probes a silent server (`silence.rs`)
            };
            if let Some(link) = weak.upgrade() {
                link.end(Error::Lost(reason.unwrap_or_default()));
            }
        });
        Ok(link)
    }

    /// Runs a statement in which `@schema@` stands for the schema.
    pub(crate) async fn rows(&self, sql: &str, parameters: &[Parameter<'_>]) -> Result<Vec<Row>, Error> {
        let (session, sql) = (self.session()?, self.target.schema().statement(sql));
        self.answer(session.client.query_typed(&sql, parameters)).await
    }

    /// The same for a statement that answers with one row.
    pub(crate) async fn row(&self, sql: &str, parameters: &[Parameter<'_>]) -> Result<Row, Error> {
        let row = self.rows(sql, parameters).await?.pop();
        row.ok_or_else(|| Error::Lost(format!("the server has no answer to {sql}")))
    }

    /// The same for one that answers with one value.
    pub(crate) async fn value<T: for<'a> FromSql<'a>>(
        &self,
        sql: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<T, Error> {
        column(&self.row(sql, parameters).await?, 0)
    }

    /// Behind a pooler, notifications would go to its other clients.
    pub(crate) fn can_listen(&self) -> bool {
        self.backend.process.is_some()
    }

    /// The payloads of the schema's notifications from now on.
    pub(crate) async fn listen(&self) -> Result<broadcast::Receiver<String>, Error> {
        let session = self.session()?;
        let notifications = session.notifications.subscribe();
        self.answer(session.client.batch_execute(&self.target.schema().apply(LISTEN))).await?;
        Ok(notifications)
    }

    /// For how long the server has owed this link an answer without sending or accepting any bytes.
    pub(crate) fn silence(&self) -> Duration {
        let progress = self.session().ok().and_then(|session| session.progress.last());
        lock(&self.unanswered).silence(progress)
    }

    pub(crate) fn is_open(&self) -> bool {
        self.session().is_ok_and(|session| !session.client.is_closed())
    }

    pub(crate) async fn ended(&self) -> Error {
        let mut state = self.state.subscribe();
        let ended = state.wait_for(Result::is_err).await;
        ended
            .ok()
            .and_then(|state| state.clone().err())
            .unwrap_or_else(|| Error::Lost("it is closed".to_owned()))
    }

    /// Fails all calls, and has the server cancel the current one.
    pub(crate) fn end(&self, reason: Error) {
        self.state.send_if_modified(|state| state.is_ok() && std::mem::replace(state, Err(reason)).is_ok());
    }

    fn session(&self) -> Result<Arc<Session>, Error> {
        self.state.borrow().clone()
    }

    /// Waits for a call's answer or for the end of the link. Meanwhile, the call counts for [`silence`](Self::silence).
    async fn answer<T>(
        &self,
        call: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T, Error> {
        let waiting = Unanswered::add(&self.unanswered);
        tokio::select! {
            biased;
            answer = call => {
                waiting.answered();
                answer.map_err(|error| self.convert(error))
            }
            reason = self.ended() => Err(reason),
        }
    }

    /// Converts an error. A fatal one, one of [`ENDS`] or one of the connection (class 08) also ends the link. Class 53 is a lack
    /// of resources.
    fn convert(&self, error: tokio_postgres::Error) -> Error {
        let answer = error
            .as_db_error()
            .filter(|answer| answer.parsed_severity().is_none_or(|one| one == Severity::Error));
        let ends = answer
            .is_none_or(|answer| ENDS.contains(answer.code()) || answer.code().code().starts_with("08"));
        let is_full = answer.is_some_and(|answer| answer.code().code().starts_with("53"));
        match Fault::from(error) {
            fault if ends => {
                self.end(Error::Lost(fault.to_string()));
                Error::Lost(fault.to_string())
            }
            fault if is_full => Error::Storage(fault.to_string()),
            Fault::Refused(reason) => self.target.refusal(&reason),
            Fault::Unfit(reason) => Error::unfit(reason),
            // The outcome is unknown, since a statement timeout may have struck just after the commit.
            fault => Error::Lost(fault.to_string()),
        }
    }
}

pub(crate) fn column<'a, T: FromSql<'a>>(row: &'a Row, index: usize) -> Result<T, Error> {
    row.try_get(index)
        .map_err(|error| Error::Lost(format!("the schema's answer is invalid: {}", Fault::from(error))))
}
