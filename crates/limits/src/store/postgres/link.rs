//! The one connection to the server. It is replaced after any failure.

use std::time::Duration;

use celeriac_postgres_client::{Fault, Occasion, SchemaState, Session, connect_to_primary};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};

use super::schema::{MIGRATE, Target};
use crate::store::backend::Error;

/// How long an answer may take at first. A worker has time for a second attempt within its lease.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Each timeout doubles the next one, up to this, because a repeated request has to queue at the server anew.
const MAX_TIMEOUT: Duration = Duration::from_secs(96);

/// What a statement needs.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Access {
    /// Only the server.
    Server,
    /// The tables, if they exist. An operator must not create tables that the workers' role cannot use.
    Read,
    /// Like `Read`, with the longest timeout, as it may read all tasks. Workers avoid it: it would block their link.
    Search,
    /// The tables, which are installed if necessary.
    Change,
}

pub(super) struct Link {
    pub target: Target,
    state: Mutex<State>,
}

struct State {
    open: Option<Open>,
    timeout: Duration,
}

struct Open {
    session: Session,
    has_tables: bool,
}

impl Link {
    pub(super) fn new(target: Target) -> Self {
        for setting in &target.address.ignored {
            tracing::warn!("The limit store {} ignores {setting}", target.display_url);
        }
        Link { target, state: Mutex::new(State { open: None, timeout: TIMEOUT }) }
    }

    /// Runs a statement, in which `@schema@` stands for the schema, and returns its row. A read returns `None` if the
    /// tables are not installed.
    pub(super) async fn ask(
        &self,
        sql: &str,
        parameters: &[(&(dyn ToSql + Sync), Type)],
        access: Access,
    ) -> Result<Option<Row>, Error> {
        let state = &mut *self.state.lock().await;
        let mut open = match state.open.take().filter(|open| !open.session.client.is_closed()) {
            Some(open) => open,
            None => {
                let (session, _) =
                    connect_to_primary(&self.target.address).await.map_err(|fault| self.error(fault))?;
                Open { session, has_tables: false }
            }
        };
        let asking = async {
            if access != Access::Server && !open.has_tables {
                open.has_tables = self.prepare(&open.session, access).await?;
                if !open.has_tables {
                    return Ok(None);
                }
            }
            let sql = self.target.installation.schema.statement(sql);
            Ok::<_, Fault>(open.session.client.query_typed_opt(&sql, parameters).await?)
        };
        let time = if access == Access::Search { MAX_TIMEOUT } else { state.timeout };
        let asked = Instant::now();
        let Ok(answer) = timeout(time, asking).await else {
            state.timeout = MAX_TIMEOUT.min(2 * state.timeout);
            return Err(self.error(format!("no answer in {time:.0?}")));
        };
        let row = answer.map_err(|fault| self.error(fault))?;
        // The next timeout is twice this request's time. It shrinks by an eighth at most, since quick requests
        // alternate with slow ones that carry large messages.
        let shortest = TIMEOUT.max(state.timeout - state.timeout / 8);
        *state = State { open: Some(open), timeout: (2 * asked.elapsed()).clamp(shortest, MAX_TIMEOUT) };
        Ok(row)
    }

    /// Checks the schema, and installs or migrates it for a change. Returns whether the tables exist.
    async fn prepare(&self, session: &Session, access: Access) -> Result<bool, Fault> {
        let installation = &self.target.installation;
        match installation.state(session).await? {
            // Version 0 means that nothing is installed.
            SchemaState::Outdated(0) if access != Access::Change => Ok(false),
            SchemaState::Outdated(version) if access != Access::Change => Err(Fault::Refused(format!(
                "its schema has the old version {version}; run `celeriac postgres migrate`"
            ))),
            SchemaState::Outdated(_) | SchemaState::Ready(_) => {
                installation.install(session, Occasion::Start).await.map(|_| true)
            }
            SchemaState::Forbidden(mut lacking) => {
                let rest = if lacking.len() > 3 { " and more" } else { "" };
                lacking.truncate(3);
                Err(Fault::Refused(format!("the role lacks {}{rest}; {MIGRATE}", lacking.join("; "))))
            }
        }
    }

    fn error(&self, reason: impl ToString) -> Error {
        Error::new(&self.target.display_url, reason)
    }
}
