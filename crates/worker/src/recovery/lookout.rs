//! Looks at the log from time to time, and takes the role of the judge when entries wait that nobody reads.
//!
//! | the next look comes | after |
//! |---|---|
//! | at once | this worker's start, heartbeat or question |
//! | every few seconds, for 15 s | a loss, since the broker may still take the dead worker for the judge |
//! | within seconds | another worker's shutdown |
//! | within minutes | nothing |
//!
//! The first worker that looks is enough, so these seconds grow with the cluster. They have a bound, because its other
//! members may belong to other apps.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::{Error, QueueLoad};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::reader::take_turn;
use crate::base::backoff::{Backoff, late_share, random};
use crate::base::shutdown::Shutdown;
use crate::shared::Consumer;
use crate::shared::recovery_log::RecoveryLog;

/// The longest pause between two looks without gossip.
const IDLE_PAUSE: Duration = Duration::from_secs(60);
/// For how long after a worker's death the broker may still take it for the judge, and then some.
const ALERT: Duration = Duration::from_secs(15);
/// The longest pause in that time. It grows by as much for so many members, up to a multiple.
const ALERT_PAUSE: Duration = Duration::from_secs(2);
const MEMBERS: usize = 4;
const MAX_FACTOR: usize = 8;
/// The first and the longest pause after a failure.
const RETRY: Duration = Duration::from_millis(400);
const LONGEST_RETRY: Duration = Duration::from_secs(30);
/// The size of a cluster that does not gossip, for all that this worker knows.
const UNKNOWN_SIZE: usize = 100;
/// The longest pause before a worker connects as the judge.
const MAX_HESITATION: Duration = Duration::from_secs(10);

/// Never returns.
pub(crate) async fn judge_when_needed(consumer: &Arc<Consumer>, log: &Arc<RecoveryLog>) -> Infallible {
    // Gossip says when to look, so the timer may be slower.
    let idle = log.settings.lost_after.unwrap_or(IDLE_PAUSE).min(IDLE_PAUSE)
        * if consumer.settings.gossip { 3 } else { 1 };
    let pause = || ALERT_PAUSE.min(idle).mul_f64(0.5 + random() / 2.0);
    let spread = || {
        let further = (consumer.cluster.peers().len() / MEMBERS).min(MAX_FACTOR - 1);
        pause() + ALERT_PAUSE.min(idle).mul_f64(random() * further as f64)
    };
    let mut losses = log.loss.subscribe();
    let (mut retries, mut is_first) = (Backoff::new(RETRY, LONGEST_RETRY.min(idle)), true);
    log.broker.reached(0).await;
    while consumer.shutdown.current() == Shutdown::No {
        let reconnects = log.broker.reconnects();
        match look(consumer, log, &mut is_first).await.inspect_err(|error| log.notice(error)) {
            Err(error) if error.is_recoverable() => {
                if timeout(retries.next(), log.broker.reached(reconnects + 1)).await.is_ok() {
                    retries.reset();
                }
                continue;
            }
            Ok(Look::Outrun) => sleep(pause()).await,
            Ok(Look::Done) | Err(_) => retries.reset(),
        }
        let is_alert = losses.borrow().is_some_and(|loss| loss.elapsed() < ALERT);
        let mut due = Instant::now() + if is_alert { spread() } else { idle + pause() };
        let mut has_left = false;
        loop {
            let soon = tokio::select! {
                () = sleep_until(due) => break,
                () = log.wanted.notified() => break,
                Ok(()) = losses.changed() => pause(),
                () = log.has_left.notified(), if !has_left => {
                    has_left = true;
                    spread()
                }
            };
            due = due.min(Instant::now() + soon);
        }
    }
    std::future::pending().await
}

enum Look {
    Done,
    /// Another worker has become the judge first.
    Outrun,
}

async fn look(consumer: &Arc<Consumer>, log: &Arc<RecoveryLog>, is_first: &mut bool) -> Result<Look, Error> {
    if log.is_denied() {
        return Ok(Look::Done);
    }
    let needs_judge = |load: QueueLoad| load.messages > 0 && load.consumers == 0;
    let begun = Instant::now();
    let load = log.load(&log.settings.queue).await?;
    // This worker may replace one that has died, which gossip does not report as a loss.
    if std::mem::take(is_first) && (load.messages > 0 || load.consumers > 0) {
        log.note_loss();
    }
    if !needs_judge(load) {
        return Ok(Look::Done);
    }
    sleep(hesitation(consumer, begun.elapsed())).await;
    if !needs_judge(log.load(&log.settings.queue).await?) {
        return Ok(Look::Done);
    }
    let _judging = log.judging.read().await;
    // The usual connection would keep the records for a minute or more when the judge is frozen or cut off.
    let connection = log.broker.transport.connect_for_ledgers().await?;
    let has_judged = take_turn(consumer, log, &connection).await;
    connection.close().await;
    Ok(if has_judged? { Look::Done } else { Look::Outrun })
}

/// A connection takes several round trips, in which every other worker may find the log without a judge too.
fn hesitation(consumer: &Consumer, round_trip: Duration) -> Duration {
    let size = if consumer.settings.gossip { consumer.cluster.peers().len() + 1 } else { UNKNOWN_SIZE };
    MAX_HESITATION.min(round_trip.mul_f64(3.0 * (size as f64).ln())).mul_f64(late_share(size))
}
