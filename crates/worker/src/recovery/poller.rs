//! Polls the recovery log, and makes this worker the judge when entries wait and nobody reads them.
//!
//! | term | meaning |
//! |---|---|
//! | poll | a request for the log's numbers of entries and of readers |
//! | question | an entry that asks the judge whether a redelivered task may start |
//! | loss | the death of another worker, which may have been the judge |
//!
//! | the next poll comes | after |
//! |---|---|
//! | at once | this worker's start, or its write of a heartbeat or a question to the log (`wanted`) |
//! | within seconds | a loss, or another worker's shutdown |
//! | every few seconds | a poll in [`Mode::Alert`] |
//! | within minutes | a poll in [`Mode::Idle`] |

use std::sync::Arc;
use std::time::Duration;

use celeriac_broker::backoff::{Backoff, late_share, random};
use celeriac_broker::{Error, QueueLoad};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::reader::take_turn;
use crate::base::shutdown::Shutdown;
use crate::shared::Consumer;
use crate::shared::recovery_log::RecoveryLog;

/// The longest idle interval without gossip.
const IDLE_INTERVAL: Duration = Duration::from_secs(60);
/// The longest alert interval in a small cluster.
const ALERT_INTERVAL: Duration = Duration::from_secs(2);
/// How long a worker stays alert after a loss. The broker notices a dead reader sooner.
const ALERT_DURATION: Duration = Duration::from_secs(15);
/// One worker's poll is enough, so each group of this many peers adds one alert interval to the jitter.
const PEERS_PER_INTERVAL: usize = 4;
/// The jitter has a bound, because the peers may belong to other apps, and never poll this log.
const MAX_EXTRA_INTERVALS: usize = 7;
/// The first and the longest backoff after a failed poll.
const RETRY: Duration = Duration::from_millis(400);
const LONGEST_RETRY: Duration = Duration::from_secs(30);
/// The assumed size of a cluster that does not gossip.
const UNKNOWN_SIZE: usize = 100;
/// The longest jitter before a worker connects as the judge.
const MAX_CONNECT_JITTER: Duration = Duration::from_secs(10);

enum Mode {
    /// No loss is recent.
    Idle,
    /// A loss is recent. The broker may still count the dead worker as the reader, so one poll is not enough.
    Alert,
}

enum Outcome {
    /// The log needs no judge, or this worker has had its turn.
    Done,
    /// Another worker has become the judge first.
    LostRace,
}

pub(crate) async fn judge_when_needed(consumer: &Arc<Consumer>, log: &Arc<RecoveryLog>) -> ! {
    let mut poller = Poller::new(consumer, log);
    let mut retries = Backoff::new(RETRY, LONGEST_RETRY.min(poller.idle_interval));
    log.broker.reached(/* reconnects */ 0).await; // waits for the first connection
    while consumer.shutdown.current() == Shutdown::No {
        let reconnects = log.broker.reconnects();
        match poller.poll().await.inspect_err(|error| log.notice(error)) {
            Err(error) if error.is_recoverable() => {
                // A reconnect ends the backoff early.
                if timeout(retries.pause(), log.broker.reached(reconnects + 1)).await.is_ok() {
                    retries.reset();
                }
                continue;
            }
            Ok(Outcome::LostRace) => sleep(poller.short_delay()).await,
            Ok(Outcome::Done) | Err(_) => retries.reset(),
        }
        poller.wait_for_next_poll().await;
    }
    std::future::pending().await
}

struct Poller<'a> {
    consumer: &'a Arc<Consumer>,
    log: &'a Arc<RecoveryLog>,
    idle_interval: Duration,
    alert_interval: Duration,
    last_loss: watch::Receiver<Option<Instant>>,
    is_first_poll: bool,
}

impl<'a> Poller<'a> {
    fn new(consumer: &'a Arc<Consumer>, log: &'a Arc<RecoveryLog>) -> Self {
        // Gossip reports losses, so the timer may be slower.
        let factor = if consumer.settings.gossip { 3 } else { 1 };
        let idle_interval = log.settings.lost_after.unwrap_or(IDLE_INTERVAL).min(IDLE_INTERVAL) * factor;
        let (alert_interval, last_loss) = (ALERT_INTERVAL.min(idle_interval), log.loss.subscribe());
        Poller { consumer, log, idle_interval, alert_interval, last_loss, is_first_poll: true }
    }

    /// Polls the log. If it needs a judge, this returns only after this worker's turn.
    async fn poll(&mut self) -> Result<Outcome, Error> {
        let log = self.log;
        // After a permanent error, such as missing rights, `notice` pauses all use of the log for a while.
        if log.is_denied() {
            return Ok(Outcome::Done);
        }
        let needs_judge = |load: QueueLoad| load.messages > 0 && load.consumers == 0;
        let begun = Instant::now();
        let load = log.load(&log.settings.queue).await?;
        // This worker may replace one that has died, which gossip does not report as a loss.
        if std::mem::take(&mut self.is_first_poll) && (load.messages > 0 || load.consumers > 0) {
            log.note_loss();
        }
        if !needs_judge(load) {
            return Ok(Outcome::Done);
        }
        sleep(self.connect_jitter(begun.elapsed())).await;
        if !needs_judge(log.load(&log.settings.queue).await?) {
            return Ok(Outcome::Done);
        }
        // A shutdown waits for this lock, so that running verdicts can finish.
        let _judging = log.judging.read().await;
        // The broker frees this kind of connection soon when the judge is frozen or cut off. The usual kind would keep
        // the log's entries from the next judge for a minute or more.
        let connection = log.broker.transport.connect_for_ledgers().await?;
        let has_judged = take_turn(self.consumer, log, &connection).await;
        connection.close().await;
        Ok(if has_judged? { Outcome::Done } else { Outcome::LostRace })
    }

    async fn wait_for_next_poll(&mut self) {
        let interval = match self.mode() {
            Mode::Idle => self.idle_interval + self.short_delay(),
            Mode::Alert => self.cluster_delay(),
        };
        let mut due = Instant::now() + interval;
        // Only the first shutdown draws a delay. The least of many draws would undo the jitter.
        let mut has_seen_shutdown = false;
        loop {
            let delay = tokio::select! {
                () = sleep_until(due) => return,
                () = self.log.wanted.notified() => return,
                Ok(()) = self.last_loss.changed() => self.short_delay(),
                () = self.log.has_left.notified(), if !has_seen_shutdown => {
                    has_seen_shutdown = true;
                    self.cluster_delay()
                }
            };
            due = due.min(Instant::now() + delay);
        }
    }

    fn mode(&self) -> Mode {
        match *self.last_loss.borrow() {
            Some(loss) if loss.elapsed() < ALERT_DURATION => Mode::Alert,
            _ => Mode::Idle,
        }
    }

    /// A random time between half an alert interval and a whole one.
    fn short_delay(&self) -> Duration {
        self.alert_interval.mul_f64(0.5 + random() / 2.0)
    }

    /// A short delay, and a jitter that grows with the cluster.
    fn cluster_delay(&self) -> Duration {
        let intervals = (self.consumer.cluster.peers().len() / PEERS_PER_INTERVAL).min(MAX_EXTRA_INTERVALS);
        self.short_delay() + self.alert_interval.mul_f64(random() * intervals as f64)
    }

    /// A random wait before connecting as the judge. A connection takes several round trips, in which every other
    /// worker may find the log without a judge too. `late_share` lets only a few of them draw a short wait. Its density
    /// grows by a factor of `size`, so a period of 3 ln(`size`) round trips makes that a factor of e in every three.
    fn connect_jitter(&self, round_trip: Duration) -> Duration {
        let consumer = self.consumer;
        let size = if consumer.settings.gossip { consumer.cluster.peers().len() + 1 } else { UNKNOWN_SIZE };
        MAX_CONNECT_JITTER.min(round_trip.mul_f64(3.0 * (size as f64).ln())).mul_f64(late_share(size))
    }
}
