//! For a worker that exits while the broker takes no messages: removes the recovery log's *records* of its ended tasks,
//! which still say that they run. Otherwise a later judge would fail these tasks.
//!
//! A full broker still delivers, and takes acknowledgements. If the log has a judge, the exclusive subscription fails
//! here. That judge notices the full broker itself, and fails no task.

use std::time::Duration;

use celeriac_broker::{Connection, Error, Event, Prefetch, Settlement, Subscription};
use tokio::time::timeout;

use crate::shared::recovery_log::RecoveryLog;
use crate::shared::recovery_log::entry::Entry;

/// The silence that ends the log, and how long its reading may take.
const QUIET: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(4);
/// The longest delay of the exit. It leaves time for a slow name server.
const EXIT_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn withdraw_records(log: &RecoveryLog) {
    let attempt = async {
        let connection = log.broker.transport.connect_for_ledgers().await?;
        let outcome = timeout(TIMEOUT, acknowledge_closed(log, &*connection)).await.unwrap_or(Ok(()));
        connection.close().await;
        outcome
    };
    if let Ok(Err(error)) = timeout(EXIT_TIMEOUT, attempt).await {
        tracing::debug!("cannot withdraw the last records: {error}");
    }
}

async fn acknowledge_closed(log: &RecoveryLog, connection: &dyn Connection) -> Result<(), Error> {
    let last = log.records().heartbeat(&log.worker);
    let (session, mut inbox) = connection.open_session(Prefetch::Unlimited).await?;
    session.subscribe(&Subscription { exclusive: true, ..Subscription::new(&log.settings.queue) }).await?;
    while let Ok(Some(Event::Delivery(delivery))) = timeout(QUIET, inbox.recv()).await {
        let records = match log.read(&delivery.message).await {
            Ok(Entry::Record(record)) => vec![*record],
            Ok(Entry::Starts { records, .. }) if !records.is_empty() => records,
            _ => continue,
        };
        if records.iter().all(|record| record.worker == last.worker && last.closes(record)) {
            session.settle(&[Settlement::Ack(delivery.tag)]).await?;
        }
    }
    session.close().await;
    Ok(())
}
