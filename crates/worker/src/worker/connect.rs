//! The step that opens the connection for consuming.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::{Connection, Error, LeaseTerms};
use tokio::task::JoinHandle;

use crate::broker::connection::BrokerConnection;
use crate::execute::Blocking;
use crate::shared::{Consumer, Step};

/// If a connection was silent for so long when it closed, a failover tries the other addresses first. By then, Celery's
/// worker has given up both its connection and a second attempt at the same address.
const DEAD: Duration = Duration::from_secs(5);

/// Opens a connection, by default to the broker of the tasks, and reports its loss.
#[derive(Default)]
pub(super) struct Connect {
    is_for_control: bool,
    open: Option<Open>,
}

struct Open {
    broker: Arc<BrokerConnection>,
    connection: Arc<dyn Connection>,
    watch: JoinHandle<()>,
}

impl Connect {
    pub(super) const LABEL: &str = "Connection";

    /// Connects to the broker of `celeriac_control_url`.
    pub(super) fn for_control() -> Self {
        Connect { is_for_control: true, open: None }
    }
}

#[async_trait]
impl Step for Connect {
    fn label(&self) -> &'static str {
        Self::LABEL
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        let broker = if self.is_for_control { consumer.control_broker() } else { &consumer.broker };
        let connection = match self.is_for_control {
            true => broker.transport.connect().await?,
            false => broker.transport.connect_for_tasks(lease_terms(consumer)).await?,
        };
        // Tasks in Rust send through the worker's producer, so none may start before that has connected too.
        if !self.is_for_control
            && consumer.pool.is_native
            && let Err(error) = consumer.producer.publisher().connection().await
        {
            connection.close().await;
            return Err(error);
        }
        let address = broker.transport.display_url();
        tracing::info!("Connected to {address}");
        if !self.is_for_control {
            // The broker may have lost earlier acknowledgements, and deliver their messages again.
            consumer.requests.acknowledged.reconnected();
        }
        broker.replace(connection.clone());
        let (watched, reporter) = (connection.clone(), broker.reporter());
        let transports = [broker.transport.clone(), consumer.producer.publisher().transport().clone()];
        let watch = tokio::spawn(async move {
            let reason = watched.closed().await;
            // Another attempt there would only add `broker_connection_timeout` to the outage.
            if watched.silence() >= DEAD {
                transports.iter().for_each(|transport| transport.avoid(&address));
            }
            reporter.report(reason);
        });
        self.open = Some(Open { broker: broker.clone(), connection, watch });
        Ok(())
    }

    async fn stop(&mut self) {
        if let Some(Open { broker, connection, watch }) = self.open.take() {
            watch.abort();
            broker.close_mailboxes().await;
            connection.close().await;
        }
    }
}

/// Tells a broker with a visibility timeout how long this worker keeps its messages, and when they return if it dies.
fn lease_terms(consumer: &Consumer) -> LeaseTerms {
    let policy = consumer.app.policy;
    let lost_after = match &consumer.app.recovery {
        Some(recovery) => recovery.lost_after.unwrap_or(Duration::MAX),
        None => policy.lost_after,
    };
    let mut terms = LeaseTerms::from(lost_after);
    terms.returns_early = policy.returns_early;
    terms.restarts_early = policy.restarts_late_tasks;
    terms.renews = policy.renews_leases;
    terms.keeps_rejected = consumer.keeps_rejected;
    // With `blocks_at` messages, Celery's pool would block its worker, which then stops requeueing the messages whose
    // visibility timeout has passed. Redis's transport imitates that.
    terms.blocks_at = match consumer.pool.executor.blocking() {
        Blocking::Never => None,
        Blocking::WhenFull => Some(consumer.pool.max_concurrency() as u64 + 1),
        Blocking::WhileRunning => Some(1),
    };
    terms
}
