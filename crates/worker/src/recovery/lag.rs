//! A worker *lags* while it cannot write to the recovery log. It then declares an empty queue with its name, by which a
//! judge knows that the log may lack the ends of its tasks.
//!
//! A broker at its limit of connections, or with a new password, still serves the connection that consumes. That one
//! must not publish, because an alarm would then block its acknowledgements.

use std::sync::Mutex;
use std::time::Duration;

use celeriac_broker::lock::lock;
use celeriac_broker::{Connection, Error, Queue, Topology};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::settings::recovery::declaration;
use crate::shared::recovery_log::RecoveryLog;
use crate::shared::recovery_log::entry::pulse;

/// How long the queue outlasts `celeriac_lost_after` if its worker never deletes it, and the time between two
/// declarations.
const KEPT: Duration = Duration::from_secs(86_400);
const RENEWAL: Duration = Duration::from_secs(30);
/// The queue outlasts the lag by so many times as long as its declaration has taken.
const ROUND_TRIPS: u32 = 4;

#[derive(Default)]
pub(super) struct Lag {
    /// Since when the reporter has tried to bring the log up to date.
    since: Mutex<Option<Instant>>,
    has_begun: Notify,
}

impl Lag {
    /// Runs an attempt to write to the log, which returns whether it has succeeded. A lag lasts until one does.
    pub(super) async fn measure(&self, write: impl Future<Output = bool>) -> bool {
        lock(&self.since).get_or_insert_with(Instant::now);
        self.has_begun.notify_one();
        let is_written = write.await;
        lock(&self.since).take_if(|_| is_written);
        is_written
    }

    /// Keeps the queue declared while the lag is longer than a *pulse*, the time between two heartbeats.
    pub(super) async fn show(&self, log: &RecoveryLog) -> ! {
        let (name, lost_after) = (name(&log.worker), log.settings.lost_after);
        let expires = Some(KEPT + lost_after.unwrap_or_default());
        let queue = Queue { expires, ..declaration(&name, &*log.broker.transport) };
        let topology = Topology { queues: vec![queue], ..Topology::default() };
        // The time of the next declaration. It is `None` only while the queue certainly does not exist.
        let mut declare_at = None;
        // The queue lingers after the lag. A slow broker would otherwise get a new one with each heartbeat.
        let (mut linger, mut delete_at) = (Duration::ZERO, Instant::now());
        loop {
            if declare_at.is_none() && lock(&self.since).is_none() {
                self.has_begun.notified().await;
            }
            sleep(pulse(lost_after) / 2).await;
            let Ok(connection) = log.broker.current() else { continue };
            let now = Instant::now();
            let is_lagging = lock(&self.since).is_some_and(|since| now - since >= pulse(lost_after));
            // A log in which this worker has never written cannot lack the end of a recorded task.
            if log.has_written() && is_lagging {
                if *declare_at.get_or_insert(now) <= now && is_final(connection.declare(&topology).await) {
                    tracing::debug!("the queue {name} shows that the log is behind");
                    declare_at = Some(Instant::now() + RENEWAL);
                    linger = RENEWAL.min(ROUND_TRIPS * now.elapsed());
                }
                delete_at = Instant::now() + linger;
            } else if declare_at.is_some() && delete_at <= now {
                declare_at = (!is_final(connection.delete_queue(&name).await)).then(Instant::now);
            }
        }
    }
}

/// Whether the queue of a worker exists, so that the log may lack its last entries.
pub(super) async fn is_shown(connection: &dyn Connection, worker: &str) -> Result<bool, Error> {
    match connection.queue_len(&name(worker)).await {
        Err(error) if error.is_recoverable() => Err(error),
        length => Ok(length.is_ok()),
    }
}

/// Whether another attempt would change nothing.
fn is_final(outcome: Result<(), Error>) -> bool {
    !outcome.is_err_and(|error| error.is_recoverable())
}

fn name(worker: &str) -> String {
    format!("celeriac.{worker}")
}
