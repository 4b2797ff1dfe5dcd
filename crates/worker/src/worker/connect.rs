//! The step that opens the connection for consuming.

use std::sync::Arc;

use async_trait::async_trait;
use celeriac_broker::{Connection, Error, Transport};
use futures_util::future::{join_all, select_all};
use tokio::task::JoinHandle;

use crate::consumer::Consumer;
use crate::step::Step;

/// Opens the connection, and one to the broker of `celeriac_control_url`. Reports the loss of either.
#[derive(Default)]
pub(super) struct Connect {
    open: Option<Open>,
}

struct Open {
    consumer: Arc<Consumer>,
    connections: Vec<Arc<dyn Connection>>,
    watch: JoinHandle<()>,
}

impl Connect {
    pub(super) const LABEL: &str = "Connection";
}

#[async_trait]
impl Step for Connect {
    fn label(&self) -> &'static str {
        Self::LABEL
    }

    async fn start(&mut self, consumer: &Arc<Consumer>) -> Result<(), Error> {
        let connection = connect(&*consumer.broker.transport).await?;
        let second = match &consumer.broker.second_transport {
            Some(transport) => match connect(&**transport).await {
                Ok(second) => Some(second),
                Err(error) => {
                    connection.close().await;
                    return Err(error);
                }
            },
            None => None,
        };
        consumer.requests.acknowledged.reconnected();
        consumer.broker.replace(connection.clone(), second.clone());
        let connections: Vec<_> = [connection].into_iter().chain(second).collect();
        let (watched, reporter) = (connections.clone(), consumer.broker.reporter());
        let watch = tokio::spawn(async move {
            let closed: Vec<_> = watched.iter().map(|connection| connection.closed()).collect();
            reporter.report(select_all(closed).await.0);
        });
        self.open = Some(Open { consumer: consumer.clone(), connections, watch });
        Ok(())
    }

    async fn stop(&mut self) {
        if let Some(Open { consumer, connections, watch }) = self.open.take() {
            watch.abort();
            consumer.broker.close_mailboxes().await;
            join_all(connections.iter().map(|connection| connection.close())).await;
        }
    }
}

async fn connect(transport: &dyn Transport) -> Result<Arc<dyn Connection>, Error> {
    let connection = transport.connect().await?;
    tracing::info!("Connected to {}", transport.display_url());
    Ok(connection)
}
