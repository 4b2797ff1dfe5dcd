//! `--purge` (`celery/apps/worker.py`, `purge_messages`).

use std::sync::Arc;

use async_trait::async_trait;
use celeriac::cli::parts::purge_at_start;
use celeriac_broker::{Error, Transport};
use celeriac_worker::{Consumer, Step};

/// Deletes the waiting messages of the worker's queues, once.
pub(super) struct Purge {
    transport: Arc<dyn Transport>,
    /// The queues, until they are purged.
    queues: Vec<String>,
}

impl Purge {
    /// Purges before the pool starts, whose processes may send tasks at once. If the broker is unreachable, this
    /// returns a bootstep that purges before the worker connects, and that the worker retries like its connection.
    pub(super) async fn now_or_later(
        transport: Arc<dyn Transport>,
        queues: Vec<String>,
    ) -> Result<Option<Self>, Error> {
        let mut purge = Purge { transport, queues };
        match purge.run().await {
            Err(error) if error.is_recoverable() => Ok(Some(purge)),
            purged => purged.map(|()| None),
        }
    }

    async fn run(&mut self) -> Result<(), Error> {
        if self.queues.is_empty() {
            return Ok(());
        }
        purge_at_start(&*self.transport, &self.queues).await?;
        self.queues.clear();
        Ok(())
    }
}

#[async_trait]
impl Step for Purge {
    fn label(&self) -> &'static str {
        "Purge"
    }

    fn precedes(&self) -> Option<&'static str> {
        Some("Connection")
    }

    async fn start(&mut self, _: &Arc<Consumer>) -> Result<(), Error> {
        self.run().await
    }

    async fn stop(&mut self) {}
}
