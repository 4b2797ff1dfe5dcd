//! Finds the primary of a URL, and makes sure of its schema.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_postgres_client::{Address, Fault, Session};
use tokio::time::timeout;
use tokio_postgres::types::Type;

use crate::priorities::Order;
use crate::schema::{Schema, VERSION};

const OLDEST_SERVER: i32 = 130_000;
/// Other processes may be installing the schema too, and a table may be locked.
const SCHEMA_TIMEOUT: Duration = Duration::from_secs(60);

const FACTS: &str = "SELECT current_setting('transaction_read_only') = 'on', current_setting('server_version_num')::integer, \
                     pg_backend_pid(), extract(epoch FROM pg_postmaster_start_time())::float8";
/// A time limit can strike while a commit waits for the disk. The message is then stored, and sent again.
const NO_LIMITS: &str = "SELECT set_config(name, '0', false) FROM unnest('{statement_timeout, transaction_timeout}'::text[]) AS name \
                         WHERE current_setting(name, true) <> '0'";

/// Where the broker is.
pub(crate) struct Target {
    pub address: Address,
    pub schema: Schema,
    pub order: Order,
    pub display_url: String,
    /// From then on a refused login may be a password that is being changed.
    has_logged_in: AtomicBool,
}

/// Who serves a connection.
#[derive(Clone)]
pub(crate) struct Backend {
    /// `None` behind a pooler.
    pub process: Option<i32>,
    server_started: f64,
}

impl Target {
    pub fn new(address: Address, schema: Schema, order: Order, display_url: String) -> Self {
        Target { address, schema, order, display_url, has_logged_in: AtomicBool::new(false) }
    }

    /// Connects, and installs the schema if it is missing.
    pub(super) async fn connect(&self) -> Result<(Session, Backend), Error> {
        let (session, backend) = self.connect_to_primary().await?;
        self.install(&session).await?;
        Ok((session, backend))
    }

    /// Connects without a look at the schema.
    pub async fn connect_to_primary(&self) -> Result<(Session, Backend), Error> {
        let connected = Box::pin(Session::connect(&self.address, examine)).await;
        let had_logged_in = self.has_logged_in.fetch_or(connected.is_ok(), Ordering::Relaxed);
        connected.map_err(|fault| match fault {
            Fault::Refused(reason) if had_logged_in => Error::login_failed(&self.display_url, &reason),
            Fault::Refused(reason) => Error::AccessRefused { broker: self.display_url.clone(), reason },
            fault => self.error(fault),
        })
    }

    /// Installs the schema unless it is there, and returns the version that it had.
    pub async fn install(&self, session: &Session) -> Result<Option<i32>, Error> {
        let installing = async {
            let version = self.version(session).await?;
            if version.is_none() {
                session
                    .client
                    .batch_execute(&self.schema.installation())
                    .await
                    .map_err(|error| self.error(error.into()))?;
            }
            Ok(version)
        };
        let late = || Fault::Unavailable(format!("its schema has been locked for {SCHEMA_TIMEOUT:?}"));
        timeout(SCHEMA_TIMEOUT, installing).await.unwrap_or_else(|_| Err(self.error(late())))
    }

    /// The version of the schema, if it is installed. One that is too new is an error.
    pub async fn version(&self, session: &Session) -> Result<Option<i32>, Error> {
        let reading = async {
            let ask = async |sql| session.client.query_typed_opt(&self.schema.apply(sql), &[]).await;
            if ask("SELECT WHERE to_regclass('@schema@.version') IS NOT NULL").await?.is_none() {
                return Ok(None);
            }
            let row = ask("SELECT number, oldest_client FROM @schema@.version ORDER BY number DESC LIMIT 1")
                .await?;
            row.map(|row| Ok::<(i32, i32), _>((row.try_get(0)?, row.try_get(1)?))).transpose()
        };
        match reading.await.map_err(|error: tokio_postgres::Error| self.error(error.into()))? {
            Some((number, oldest_client)) if oldest_client > VERSION => Err(Error::AccessRefused {
                broker: self.display_url.clone(),
                reason: format!(
                    "its schema {} has version {number}, which is too new for this celeriac with version {VERSION}; upgrade celeriac",
                    self.schema.name()
                ),
            }),
            version => Ok(version.map(|(number, _)| number)),
        }
    }

    /// The error for a missing right.
    pub fn refusal(&self, reason: &str) -> Error {
        let reason =
            format!("{reason}; `celeriac postgres migrate --sql` prints what an administrator has to run");
        Error::AccessRefused { broker: self.display_url.clone(), reason }
    }

    /// Whether a primary answers, and does not say that it is at work for this backend.
    pub(super) async fn has_forgotten(&self, backend: &Backend) -> bool {
        let Ok((session, other)) = self.connect_to_primary().await else { return false };
        if other.server_started != backend.server_started {
            return true;
        }
        let sql = self.schema.apply("SELECT WHERE @schema@.is_at_work($1)");
        let asking = async { session.client.query_typed_opt(&sql, &[(&backend.process, Type::INT4)]).await };
        matches!(timeout(self.address.connect_timeout, asking).await, Ok(Ok(None)))
    }

    fn error(&self, fault: Fault) -> Error {
        match fault {
            Fault::Refused(reason) => self.refusal(&reason),
            fault => Error::Connect { broker: self.display_url.clone(), reason: fault.to_string() },
        }
    }
}

async fn examine(session: Session) -> Result<(Session, Backend), Fault> {
    let facts = session.client.query_typed_one(FACTS, &[]).await?;
    if facts.try_get(0)? {
        return Err(Fault::Unavailable("it is a standby, or only allows reading".to_owned()));
    }
    if facts.try_get::<_, i32>(1)? < OLDEST_SERVER {
        return Err(Fault::Refused(format!("celeriac needs PostgreSQL {} or newer", OLDEST_SERVER / 10_000)));
    }
    let (process, server_started) = (facts.try_get(2)?, facts.try_get(3)?);
    let process = session.process_id().await.filter(|named| *named == process);
    // Behind a pooler, that would change the sessions of others.
    if process.is_some() {
        session.client.query_typed(NO_LIMITS, &[]).await?;
    }
    Ok((session, Backend { process, server_started }))
}
