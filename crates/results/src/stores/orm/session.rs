//! One connection to the server, and the tables that it has found.

use celeriac_postgres_client::{self as client, Fault};
use tokio_postgres::Client;

use super::options::Options;
use super::tables::Tables;
use crate::stores::shared::pool::Connect;

/// Dropping it cancels its statement and closes the connection, which rolls back its transaction.
pub(crate) struct Session {
    connection: client::Session,
    /// The tables as they were when it connected.
    pub(super) tables: Tables,
}

impl Connect for Options {
    type Session = Session;

    /// Connects to the URL's first suitable server that has the tables or can create them, or says why none does.
    async fn connect(&self) -> Result<Session, Fault> {
        let prepare = |connection: client::Session| async move {
            let tables = Tables::find(&connection.client, &self.layout).await?;
            Ok(Session { connection, tables })
        };
        client::Session::connect(&self.address, prepare).await
    }

    fn is_closed(session: &Session) -> bool {
        session.client().is_closed()
    }
}

impl Session {
    pub(super) fn client(&self) -> &Client {
        &self.connection.client
    }

    pub(super) async fn commit(&self) -> Result<(), Fault> {
        Ok(self.client().batch_execute("COMMIT").await?)
    }
}
