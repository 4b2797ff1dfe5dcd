//! The store's one connection. Behind a pooler, no statement is prepared by name, and none leaves state.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use celeriac_broker::BrokerUrl;
use celeriac_postgres_client::{
    self as client, Address, BROKER_OPTIONS, Fault, Installation, Occasion, Schema, connect_to_primary,
    display_url,
};
use tokio::sync::broadcast::Receiver;
use tokio::time::timeout;
use tokio_postgres::Row;
use tokio_postgres::types::{FromSqlOwned, ToSql, Type};

use crate::Error;
use crate::stores::shared::pool::{Connect, Pool};

/// The time for a statement, or for installing the schema. A write may wait for a lock or a standby.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout makes the server drop a frozen listener, which would otherwise block its queue of notifications.
const LISTEN: &str = "SELECT @schema@.start_listening(), set_config('tcp_user_timeout', '30000', false)";
const MIGRATE: &str = "`celeriac postgres migrate --sql` prints what an administrator has to run";

pub(super) type Connection = Pool<Target>;
pub(super) type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

/// What the URL says.
pub(crate) struct Target {
    address: Address,
    installation: Installation,
}

pub(crate) struct Session {
    connection: client::Session,
    schema: Schema,
    listens: AtomicBool,
}

impl Connection {
    pub(super) fn open(url: &BrokerUrl) -> Result<Self, Error> {
        let shown = display_url(url);
        let target = Target::read(url).map_err(|reason| Error::Url { url: shown.clone(), reason })?;
        for setting in &target.address.ignored {
            tracing::warn!("The result store {shown} ignores {setting}");
        }
        Ok(Pool::new(target, shown, 1, TIMEOUT))
    }

    /// Runs a statement that answers with one value. Errors name the task or group `id`.
    pub(super) async fn value<T: FromSqlOwned + Send>(
        &self,
        id: &str,
        sql: &str,
        parameters: &[Parameter<'_>],
    ) -> Result<T, Error> {
        let ask = |session: Arc<Session>| async move { Ok(session.row(sql, parameters).await?.try_get(0)?) };
        self.run(id, ask).await
    }
}

impl Target {
    /// The broker's options are allowed, so that its URL names the store too.
    fn read(url: &BrokerUrl) -> Result<Self, String> {
        let mut address = Address::read(url, &BROKER_OPTIONS)?;
        address.watch_host()?;
        Ok(Target { installation: Installation::new(Schema::new(address.text("schema"))?), address })
    }

    pub(super) fn database(&self) -> String {
        self.address.database(&self.installation.schema)
    }
}

impl Connect for Target {
    type Session = Session;

    async fn connect(&self) -> Result<Session, Fault> {
        let (connection, _) = connect_to_primary(&self.address).await?;
        let late = |_| Fault::Unavailable(format!("its schema has been locked for {TIMEOUT:?}"));
        let installed = timeout(TIMEOUT, self.installation.install(&connection, Occasion::Start)).await;
        installed.map_err(late)?.map_err(with_advice)?;
        Ok(Session { connection, schema: self.installation.schema.clone(), listens: AtomicBool::new(false) })
    }

    fn is_closed(session: &Session) -> bool {
        session.connection.client.is_closed()
    }
}

impl Session {
    /// Runs a statement, in which `@schema@` stands for the schema.
    pub(super) async fn row(&self, sql: &str, parameters: &[Parameter<'_>]) -> Result<Row, Fault> {
        let answer = self.connection.client.query_typed_one(&self.schema.statement(sql), parameters).await;
        answer.map_err(|error| with_advice(error.into()))
    }

    pub(super) fn listens(&self) -> bool {
        self.listens.load(Relaxed)
    }

    /// The ids of awaited tasks that get a new state. It is `None` behind a pooler, and while too many others listen.
    pub(super) async fn listen(&self) -> Result<Option<Receiver<String>>, Fault> {
        if self.connection.process.is_some() && !self.listens() {
            self.listens.store(self.row(LISTEN, &[]).await?.try_get(0)?, Relaxed);
        }
        Ok(self.listens().then(|| self.connection.notifications.subscribe()))
    }

    pub(super) async fn stop_listening(&self) -> Result<(), Fault> {
        if self.listens.swap(false, Relaxed) {
            self.row("SELECT @schema@.stop_listening()", &[]).await?;
        }
        Ok(())
    }
}

/// Replaces null characters, which no text of PostgreSQL can hold, as the broker does.
pub(super) fn storable(text: &str) -> String {
    text.replace('\0', "\x1a")
}

fn with_advice(fault: Fault) -> Fault {
    match fault {
        Fault::Refused(reason) => Fault::Refused(format!("{reason}; {MIGRATE}")),
        fault => fault,
    }
}
