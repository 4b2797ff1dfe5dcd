//! The transport: reads a URL, and opens connections to its server.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::commit::Batch;
use celeriac_broker::description::priority_order::{HIGHEST_FIRST, LOWEST_FIRST, OPTION};
use celeriac_broker::description::{Description, Quirks};
use celeriac_broker::transaction::{CallerTransaction, JoinError, Joining};
use celeriac_broker::url::UrlError;
use celeriac_broker::{Connection, Error, LeaseTerms, Transport};
use celeriac_postgres_client::{Address, BROKER_OPTIONS, Schema, Session, display_url, parse_url};
use tokio_postgres::types::Type;

use crate::connection::PostgresConnection;
use crate::consume::{Owners, Strategy};
use crate::description::DESCRIPTION;
use crate::link::{Parameter, Target};
use crate::server::{IO, Server};
use crate::transaction::Transactions;

/// The default of `visibility_timeout`, as on Redis.
const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(3600);

/// A schema in a PostgreSQL database as a broker. The first connection creates it.
///
/// All connections of a transport and its clones share two connections to the server.
///
/// ```
/// let transport: celeriac_postgres::PostgresTransport = "postgresql://app@db/shop?schema=tasks".parse()?;
/// # Ok::<(), celeriac_broker::url::UrlError>(())
/// ```
#[derive(Clone)]
pub struct PostgresTransport {
    pub(crate) server: Arc<Server>,
    owners: Owners,
    transactions: Arc<Transactions>,
    /// The silence after which the messages of Celery's worker return.
    visibility_timeout: Duration,
}

impl PostgresTransport {
    pub fn schema(&self) -> &Schema {
        self.server.target.schema()
    }

    /// libpq's settings that have no effect on this transport, each with the reason.
    pub fn ignored(&self) -> &[String] {
        &self.server.target.address.ignored
    }

    async fn open(&self, terms: Option<LeaseTerms>) -> Result<Arc<dyn Connection>, Error> {
        let (server, owners) = (self.server.clone(), self.owners.clone());
        Ok(Arc::new(IO.run(PostgresConnection::open(server, owners, terms)).await?))
    }
}

/// Reads a URL of libpq, with its environment variables. It may also have `schema`, `visibility_timeout`,
/// `priority_order` and `queue_order_strategy`.
impl FromStr for PostgresTransport {
    type Err = UrlError;

    fn from_str(url: &str) -> Result<Self, UrlError> {
        let url = parse_url(url)?;
        let display_url = display_url(&url);
        let fail = |reason: String| UrlError { url: display_url.clone(), reason };
        // SQLAlchemy's URLs name Python's driver.
        if !url.scheme.split('+').next().is_some_and(|scheme| DESCRIPTION.schemes.contains(&scheme)) {
            return Err(fail("its scheme is not postgresql".to_owned()));
        }
        let mut address = Address::read(&url, &BROKER_OPTIONS).map_err(fail)?;
        address.watch_host().map_err(fail)?; // sets TCP's keepalives, to detect a dead host
        for setting in &address.ignored {
            tracing::warn!("The broker {display_url} ignores {setting}");
        }
        let schema = Schema::new(address.text("schema")).map_err(fail)?;
        let visibility_timeout = match address.text("visibility_timeout") {
            None => VISIBILITY_TIMEOUT,
            Some(text) => {
                let invalid =
                    || fail(format!("visibility_timeout must be a number of seconds, not {text:?}"));
                let time = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
                time.ok_or_else(invalid)?
            }
        };
        // `OPTION` is `priority_order`. The empty order means that the app has not chosen one.
        let order = address.text(OPTION).unwrap_or_default();
        let order = (["", LOWEST_FIRST, HIGHEST_FIRST].into_iter().find(|known| *known == order))
            .ok_or_else(|| {
                fail(format!("{OPTION} must be {LOWEST_FIRST} or {HIGHEST_FIRST}, not {order:?}"))
            })?;
        let strategy = Strategy::read(address.text("queue_order_strategy")).map_err(fail)?;
        let server = Arc::new(Server::new(Target::new(address, schema, order, display_url), strategy));
        let transactions = Arc::new(Transactions::new(server.clone()));
        Ok(PostgresTransport { server, owners: Owners::default(), transactions, visibility_timeout })
    }
}

impl fmt::Debug for PostgresTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PostgresTransport({})", self.server.target.display_url)
    }
}

#[async_trait]
impl Transport for PostgresTransport {
    fn name(&self) -> &'static str {
        "postgresql"
    }

    fn display_url(&self) -> String {
        self.server.target.display_url.clone()
    }

    fn queue_prefix(&self) -> &str {
        if self.schema().is_default() { "" } else { self.schema().name() }
    }

    fn description(&self) -> Option<&'static Description> {
        Some(&DESCRIPTION)
    }

    fn quirks(&self) -> Quirks {
        let (mut quirks, order) = (DESCRIPTION.quirks, self.server.target.order);
        // With `lowest_first`, priorities work as on Redis: every queue has 0 to 9, and 0 comes first.
        quirks.has_priority_steps = order == LOWEST_FIRST;
        quirks.lacks_priority_order = order.is_empty();
        quirks
    }

    fn redelivery_delay(&self) -> Duration {
        self.visibility_timeout
    }

    async fn connect(&self) -> Result<Arc<dyn Connection>, Error> {
        self.open(None).await
    }

    async fn connect_for_tasks(&self, mut terms: LeaseTerms) -> Result<Arc<dyn Connection>, Error> {
        // Normally a worker's messages return after it has been silent for `lost_after`. If that cure is off, or the
        // time is zero or unlimited, they return after the visibility timeout, like those of Celery's worker.
        if !terms.returns_early || [Duration::ZERO, Duration::MAX].contains(&terms.lost_after) {
            terms.lost_after = self.visibility_timeout;
        }
        self.open(Some(terms)).await
    }

    async fn publish_in(
        &self,
        transaction: &mut dyn CallerTransaction,
        tasks: &[Joining],
        writes: &Batch,
    ) -> Result<(), JoinError> {
        self.transactions.publish(transaction, tasks, writes).await
    }

    fn database(&self) -> Option<String> {
        Some(self.server.target.address.database(self.schema()))
    }

    async fn write(&self, writes: &Batch) -> Result<(), Error> {
        let (server, writes) = (self.server.clone(), writes.clone());
        IO.run(async move {
            let (facts, bytes) = (writes.facts(), writes.bytes());
            let parameters: [Parameter<'_>; 2] = [(&facts, Type::TEXT), (&bytes, Type::BYTEA)];
            server.requests().await?.row("CALL @schema@.send_all($1, $2)", &parameters).await.map(drop)
        })
        .await
    }

    async fn is_reachable(&self) -> bool {
        let target = self.server.target.clone();
        IO.run(async move { Ok(Session::is_reachable(&target.address).await) }).await.unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_url_is_named_without_its_password() {
        for parameter in [
            "schema=a.b",
            "visibility_timeout=-1",
            "visibility_timeout=soon",
            "priority_order=redis",
            "queue_order_strategy=random",
            "pool_size=2",
            "keepalives_idel=5",
            "keepalives_count=many",
            "sslmod=require",
        ] {
            let error =
                format!("postgresql://app:s3cret@a:1,b:2/shop?{parameter}").parse::<PostgresTransport>();
            let error = error.unwrap_err().to_string();
            assert!(
                error.contains(parameter.split('=').next().unwrap()) && error.contains("a:1,b:2"),
                "{error}"
            );
            assert!(!error.contains("s3cret"), "{error}");
        }
        let transport: PostgresTransport = "postgres://app@db/shop?password=s3cret".parse().unwrap();
        assert!(!format!("{transport:?}").contains("s3cret"));
    }
}
