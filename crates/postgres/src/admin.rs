//! What `celeriac postgres migrate` and `celeriac check` do. Unlike a connection of the transport, it installs the schema only
//! on request.

mod facts;
mod migration;

use std::sync::Arc;

use celeriac_broker::Error;
use celeriac_postgres_client::{Fault, Occasion, Session};
pub use celeriac_postgres_client::{Found, Installation, SchemaState};
use tokio_postgres::Row;
use tokio_postgres::types::Type;

pub use self::facts::{ConnectionLimit, Facts, Holder};
pub use self::migration::Migration;
use crate::link::{Parameter, Target, column};
use crate::transport::PostgresTransport;

/// The most messages that are counted in a queue, because counting reads one index entry for each.
pub const MOST_COUNTED: i32 = 100_000;

/// A connection to the primary, on the caller's runtime.
pub struct Admin {
    target: Arc<Target>,
    session: Session,
    is_pooled: bool,
}

/// The statements that install the schema, and let a role use it. Without a role, it is the user of the URL.
///
/// # Errors
/// Why the role is unknown or invalid.
pub fn script(transport: &PostgresTransport, role: Option<&str>) -> Result<String, String> {
    let target = &transport.server.target;
    target.installation.script(&target.address, role)
}

impl Admin {
    pub async fn open(transport: &PostgresTransport) -> Result<Self, Error> {
        let target = transport.server.target.clone();
        let (session, backend) = target.connect_to_primary().await?;
        Ok(Admin { target, session, is_pooled: backend.process.is_none() })
    }

    /// Installs or migrates the schema if necessary, and returns its state before that.
    ///
    /// # Errors
    /// When the role lacks the permission, or the schema is too new.
    pub async fn migrate(&self) -> Result<Found, Error> {
        self.target.install(&self.session, Occasion::Command).await
    }

    /// The numbers of a queue's due messages and of its countdowns, each up to [`MOST_COUNTED`]. The first is `None` for a
    /// queue that does not exist.
    pub async fn lengths(&self, queue: &str) -> Result<(Option<i64>, i64), Error> {
        let sql =
            "SELECT (SELECT messages FROM @schema@.queue_load($1, $2)), @schema@.count_countdowns($1, $2)";
        let row = self.row(sql, &[(&queue, Type::TEXT), (&MOST_COUNTED, Type::INT4)]).await?;
        Ok((column(&row, 0)?, column(&row, 1)?))
    }

    async fn rows(&self, sql: &str, parameters: &[Parameter<'_>]) -> Result<Vec<Row>, Error> {
        let rows = self.session.client.query_typed(&self.target.schema().statement(sql), parameters).await;
        rows.map_err(|error| match Fault::from(error) {
            Fault::Refused(reason) => {
                Error::AccessRefused { broker: self.target.display_url.clone(), reason }
            }
            fault => Error::Lost(fault.to_string()),
        })
    }

    async fn row(&self, sql: &str, parameters: &[Parameter<'_>]) -> Result<Row, Error> {
        let row = self.rows(sql, parameters).await?.pop();
        row.ok_or_else(|| Error::Lost("the server's answer is empty".to_owned()))
    }
}
