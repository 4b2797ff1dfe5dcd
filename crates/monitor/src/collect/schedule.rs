//! Reads the periodic tasks from the broker. That interrupts their scheduler, so it is done only while somebody watches.

use std::sync::Arc;
use std::time::Duration;

use celeriac::cli::parts::ledger_broker;
use celeriac_beat::operations;
use celeriac_beat::time::seconds;
use celeriac_broker::Connection;

use crate::error::Error;
use crate::monitor::{Foreign, Monitor, Schedule};

/// How long the broker may take. A scheduler that has died blocks it for up to 6 s.
const TIMEOUT: Duration = Duration::from_secs(15);

pub(super) async fn follow(monitor: Arc<Monitor>) {
    loop {
        if monitor.is_watched() {
            let start = std::time::Instant::now();
            refresh(&monitor).await;
            tokio::time::sleep((start.elapsed() * 9).min(TIMEOUT)).await;
        }
        monitor.pause(5, 5).await;
    }
}

pub async fn refresh(monitor: &Monitor) {
    let own = monitor.client.schedule_id.clone();
    let read = with_ledgers(monitor, move |connection| async move {
        let mut schedule = Schedule::default();
        for (app, class) in operations::apps(&*connection).await? {
            match class {
                _ if own.as_ref().is_some_and(|own| *own != app) => {}
                Some(class) => {
                    let seen = operations::last_seen(&*connection).await?.get(&app).copied().map(seconds);
                    schedule.foreign.push(Foreign { app, class, seen });
                }
                None => schedule.entries.extend(operations::list(&*connection, &app).await?),
            }
        }
        schedule.notes.extend(operations::disagreement(schedule.entries.iter().map(|entry| &entry.record)));
        Ok(schedule)
    });
    let failed =
        |error| Schedule { notes: vec![format!("Cannot read the schedule: {error}")], ..Schedule::default() };
    let schedule = read.await.unwrap_or_else(failed);
    monitor.live().schedule = Schedule { is_read: true, ..schedule };
}

/// Does something on a new connection to the broker that keeps the schedule.
pub async fn with_ledgers<T, F>(
    monitor: &Monitor,
    work: impl FnOnce(Arc<dyn Connection>) -> F,
) -> Result<T, Error>
where
    F: Future<Output = Result<T, celeriac_broker::Error>>,
{
    let producer = monitor.client.producer();
    let broker =
        ledger_broker(producer.publisher().transport(), Some(producer.control_publisher().transport()));
    let connection = broker.map_err(Error::Refused)?.0.connect_for_ledgers().await?;
    let done = tokio::time::timeout(TIMEOUT, work(connection.clone())).await;
    connection.close().await;
    Ok(done.map_err(|_| Error::Refused(format!("the broker has not released it within {TIMEOUT:?}")))??)
}
