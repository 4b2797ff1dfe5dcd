//! Finds what is wrong in a Redis that is used as a broker, and repairs what is certain: `celeriac redis doctor`.
//!
//! Keys are read in pages, and at most 10,000 findings of a kind are kept. Nothing in Redis says whether a Python
//! worker is alive, so what Python workers have left counts as garbage only while nobody else is connected.

mod leases;
mod queries;
mod queues;
mod repair;
mod report;
mod server;

pub use report::{Finding, Holder, Life, QueueState, Repair, Report, Server};

use celeriac_broker::Error;

use self::queries::Queries;
use crate::connection::open::open;
use crate::transport::RedisTransport;

/// A connection that examines what others have left. It consumes nothing, and sends no heartbeats.
pub struct Doctor {
    queries: Queries,
}

impl Doctor {
    pub async fn open(transport: &RedisTransport) -> Result<Self, Error> {
        let (connection, _) = open(&transport.endpoint).await?;
        Ok(Doctor { queries: Queries { connection } })
    }

    /// Examines everything, and changes nothing.
    ///
    /// # Errors
    /// When Redis does not answer, or this user may not ask.
    pub async fn examine(&self) -> Result<Report, Error> {
        let mut report = Report::default();
        server::examine(&self.queries, &mut report).await?;
        leases::examine(&self.queries, &mut report).await?;
        queues::examine(&self.queries, &mut report).await?;
        Ok(report)
    }

    /// Repairs the findings that have a certain remedy, and returns one line for each repair. What has changed since
    /// the report stays as it is.
    ///
    /// # Errors
    /// When Redis does not answer. Earlier repairs remain.
    pub async fn mend(&self, report: &Report) -> Result<Vec<String>, Error> {
        repair::repair_all(&self.queries, report).await
    }

    pub async fn close(&self) {
        self.queries.connection.close().await;
    }
}
