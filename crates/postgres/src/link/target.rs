//! Finds the primary server of a URL, and installs or migrates the broker's schema there.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use celeriac_broker::Error;
use celeriac_postgres_client::{
    Address, Backend, Fault, Found, Installation, Occasion, Schema, Session, connect_to_primary,
};
use tokio::time::timeout;
use tokio_postgres::types::Type;

/// Other processes may be installing the schema too, and a table may be locked.
const SCHEMA_TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct Target {
    pub address: Address,
    pub installation: Installation,
    /// Equals that of a result store in the same schema.
    pub database: Arc<str>,
    /// The option `priority_order`; empty if it is not set.
    pub order: &'static str,
    pub display_url: String,
    /// After one login has succeeded, a refusal counts as temporary: the password may just be changing.
    has_logged_in: AtomicBool,
}

impl Target {
    pub(crate) fn new(address: Address, schema: Schema, order: &'static str, display_url: String) -> Self {
        let (database, installation) = (address.database(&schema).into(), Installation::new(schema));
        Target { address, installation, database, order, display_url, has_logged_in: AtomicBool::new(false) }
    }

    pub(crate) fn schema(&self) -> &Schema {
        &self.installation.schema
    }

    /// Connects, and installs or migrates the schema if necessary.
    pub(super) async fn connect(&self) -> Result<(Session, Backend), Error> {
        let (session, backend) = self.connect_to_primary().await?;
        self.install(&session, Occasion::Start).await?;
        Ok((session, backend))
    }

    /// Connects without a look at the schema.
    pub(crate) async fn connect_to_primary(&self) -> Result<(Session, Backend), Error> {
        let connected = connect_to_primary(&self.address).await;
        let had_logged_in = self.has_logged_in.fetch_or(connected.is_ok(), Ordering::Relaxed);
        connected.map_err(|fault| match fault {
            Fault::Refused(reason) if had_logged_in => Error::login_failed(&self.display_url, &reason),
            Fault::Refused(reason) => Error::AccessRefused { broker: self.display_url.clone(), reason },
            fault => self.error(fault),
        })
    }

    /// Installs or migrates the schema if necessary, and returns its state before that.
    pub(crate) async fn install(&self, session: &Session, occasion: Occasion) -> Result<Found, Error> {
        let late = || Err(Fault::Unavailable(format!("its schema has been locked for {SCHEMA_TIMEOUT:?}")));
        let version = timeout(SCHEMA_TIMEOUT, self.installation.install(session, occasion)).await;
        version.unwrap_or_else(|_| late()).map_err(|fault| self.error(fault))
    }

    /// The error for a missing right.
    pub(crate) fn refusal(&self, reason: &str) -> Error {
        let reason =
            format!("{reason}; `celeriac postgres migrate --sql` prints what an administrator has to run");
        Error::AccessRefused { broker: self.display_url.clone(), reason }
    }

    /// Whether a silent connection to the server process `backend` is dead. A new connection must reach a primary, and
    /// find that the server has restarted or been replaced, or that the process works on no call.
    pub(super) async fn has_forgotten(&self, backend: &Backend) -> bool {
        let Ok((session, other)) = self.connect_to_primary().await else { return false };
        if other.server_started != backend.server_started {
            return true;
        }
        let sql = self.schema().statement("SELECT WHERE @schema@.is_at_work($1)");
        let asking = async { session.client.query_typed_opt(&sql, &[(&backend.process, Type::INT4)]).await };
        matches!(timeout(self.address.connect_timeout, asking).await, Ok(Ok(None)))
    }

    pub(crate) fn error(&self, fault: Fault) -> Error {
        match fault {
            Fault::Refused(reason) => self.refusal(&reason),
            Fault::Invalid(reason) => Error::AccessRefused { broker: self.display_url.clone(), reason },
            fault => Error::Connect { broker: self.display_url.clone(), reason: fault.to_string() },
        }
    }
}
