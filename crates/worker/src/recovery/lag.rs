//! An empty queue by which a worker tells all judges that it cannot write to the log.
//!
//! A broker at its limit of connections, or with a new password, still serves the connection that consumes. That one
//! must not publish, because an alarm would then block its acknowledgements.

use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use celeriac_broker::{Connection, Error, Queue, Topology};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::base::lock::lock;
use crate::settings::recovery::declaration;
use crate::shared::recovery_log::RecoveryLog;
use crate::shared::recovery_log::entry::pulse;

/// How long the queue outlasts the silence of its worker, and the time between two declarations.
const KEPT: Duration = Duration::from_secs(86_400);
const RENEWAL: Duration = Duration::from_secs(30);
/// The lag that is not shown grows by so many round trips of the consuming connection, up to this time.
const ROUND_TRIPS: u32 = 8;
const MAX_TOLERANCE: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Lag {
    /// Since when the reporter has tried to bring the log up to date.
    since: Mutex<Option<Instant>>,
    has_begun: Notify,
}

impl Lag {
    /// Runs an attempt, which returns whether it has succeeded.
    pub(super) async fn measure(&self, write: impl Future<Output = bool>) -> bool {
        lock(&self.since).get_or_insert_with(Instant::now);
        self.has_begun.notify_one();
        let is_written = write.await;
        lock(&self.since).take_if(|_| is_written);
        is_written
    }

    /// Keeps the queue declared for as long as a heartbeat is missing.
    pub(super) async fn show(&self, log: &RecoveryLog) -> Infallible {
        let (name, lost_after) = (name(&log.worker), log.settings.lost_after);
        let expires = Some(KEPT + lost_after.unwrap_or_default());
        let queue = Queue { expires, ..declaration(&name, &*log.broker.transport) };
        let topology = Topology { queues: vec![queue], ..Topology::default() };
        // It is set while the queue may exist.
        let mut declare_at = None;
        // A broker that is as slow for the consuming connection would get a new queue with each heartbeat.
        let mut tolerance = Duration::ZERO;
        loop {
            if declare_at.is_none() && lock(&self.since).is_none() {
                self.has_begun.notified().await;
            }
            sleep(pulse(lost_after) / 2).await;
            let Ok(connection) = log.broker.current() else { continue };
            let (now, lag) = (Instant::now(), lock(&self.since).map(|since| since.elapsed()));
            let is_behind = log.has_written() && lag.is_some_and(|lag| lag >= pulse(lost_after) + tolerance);
            if lag.is_none() {
                tolerance /= 2;
            }
            if is_behind && *declare_at.get_or_insert(now) <= now {
                if is_final(connection.declare(&topology).await) {
                    tracing::debug!("the queue {name} shows that the log is behind");
                    declare_at = Some(Instant::now() + RENEWAL);
                }
            } else if !is_behind && declare_at.is_some() {
                declare_at = (!is_final(connection.delete_queue(&name).await)).then(Instant::now);
                tolerance = MAX_TOLERANCE.min(ROUND_TRIPS * now.elapsed());
            }
        }
    }
}

/// Whether the log may lack the last entries of a worker.
pub(super) async fn is_shown(connection: &dyn Connection, worker: &str) -> Result<bool, Error> {
    match connection.queue_len(&name(worker)).await {
        Err(error) if error.is_recoverable() => Err(error),
        length => Ok(length.is_ok()),
    }
}

fn is_final(outcome: Result<(), Error>) -> bool {
    !outcome.is_err_and(|error| error.is_recoverable())
}

fn name(worker: &str) -> String {
    format!("celeriac.{worker}")
}
