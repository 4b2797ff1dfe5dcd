//! Checks that the processes of a pool respond.
//!
//! A child that runs a task cannot answer a ping, and the task may take hours. So only the main process is pinged, and
//! children respond by starting the tasks that wait for them.

use std::sync::Mutex;
use std::time::Duration;

use async_trait::async_trait;
use celeriac_broker::lock::lock;
use tokio::time::{Instant, sleep, timeout};

use super::broker_check::BrokerCheck;
use super::procfs::ProcessStat;
use crate::base::log_target::POOL_CHECK;
use crate::request::Stage;
use crate::shared::Consumer;

/// The pause between two checks, and the time after which an unanswered ping is a fault.
const INTERVAL: Duration = Duration::from_secs(1);
const NO_ANSWER: &str = "the process that forks the children does not respond";

/// The processes in which a pool runs its tasks.
#[async_trait]
pub trait ChildProcesses: Send + Sync {
    /// The process ids of the children that have finished their startup.
    fn started(&self) -> Vec<u32>;

    /// Waits for an answer of the process that forks the children. Returns false if there is no such process.
    async fn ping(&self) -> bool;

    /// What else keeps the pool from running tasks at this moment.
    fn fault(&self) -> Option<String>;

    /// `Some` while the results of its tasks keep getting lost, with the time for which the store has refused them. That
    /// is zero if a restart would not help: the store is away or full, or has taken no result since the last start.
    fn dropping_results(&self) -> Option<Duration>;
}

/// Remembers for how long the checks have failed without a break.
#[derive(Default)]
pub(super) struct PoolCheck {
    timeout: Duration,
    fault: Mutex<Option<Fault>>,
}

struct Fault {
    since: Instant,
    reason: String,
    /// Whether it has lasted for the timeout.
    is_confirmed: bool,
}

impl PoolCheck {
    pub(super) fn new(timeout: Duration) -> Self {
        PoolCheck { timeout, fault: Mutex::default() }
    }

    pub(super) fn verdict(&self) -> Result<(), String> {
        match &*lock(&self.fault) {
            Some(fault) if fault.is_confirmed => Err(fault.reason.clone()),
            _ => Ok(()),
        }
    }

    pub(super) async fn run(
        &self,
        consumer: &Consumer,
        children: &dyn ChildProcesses,
        broker: &BrokerCheck,
    ) -> ! {
        loop {
            let taken_before = taken(consumer);
            sleep(INTERVAL).await;
            // One ping at a time, so that they do not pile up before a process that hangs.
            let mut ping = children.ping();
            let fault = loop {
                match timeout(INTERVAL, &mut ping).await {
                    Ok(true) => break find_fault(consumer, children, broker, taken_before),
                    Ok(false) => break Some(NO_ANSWER.to_owned()),
                    Err(_) => self.note(Some(NO_ANSWER.to_owned())),
                }
            };
            self.note(fault);
        }
    }

    /// Records the outcome of one check, where `None` means healthy, and logs when the verdict changes.
    fn note(&self, reason: Option<String>) {
        let mut fault = lock(&self.fault);
        let (since, was_confirmed) =
            fault.take().map_or((Instant::now(), false), |last| (last.since, last.is_confirmed));
        let is_confirmed = since.elapsed() >= self.timeout;
        match &reason {
            Some(reason) if is_confirmed && !was_confirmed => {
                tracing::error!(target: POOL_CHECK, "The pool is unhealthy: {reason}")
            }
            None if was_confirmed => tracing::warn!(target: POOL_CHECK, "The pool is healthy again"),
            _ => {}
        }
        *fault = reason.map(|reason| Fault { since, reason, is_confirmed });
    }
}

/// Why the children run no tasks although the ping was answered. `taken_before` is [`taken`] of one interval ago.
fn find_fault(
    consumer: &Consumer,
    pool: &dyn ChildProcesses,
    broker: &BrokerCheck,
    taken_before: u64,
) -> Option<String> {
    let children = pool.started();
    if let Some(pid) = children.iter().find(|pid| ProcessStat::read(pid).is_some_and(|stat| stat.is_stopped))
    {
        return Some(format!("child process {pid} is stopped"));
    }
    // Children that are still starting have their own timeout, and a restart does not make them faster.
    let is_stuck = !children.is_empty()
        && consumer.pool.executor.load() > 0
        && taken(consumer) == taken_before
        && consumer.requests.count(Stage::Active) == 0;
    // The pool's own fault is ignored while the broker or the store is away. A coroutine that retries or stores its
    // state blocks its event loop then, and a restart would not help.
    let has_servers = consumer.lifecycle.state().consumes()
        && broker.verdict().is_ok()
        && !consumer.pool.backend.has_outage();
    pool.fault()
        .filter(|_| has_servers)
        .or_else(|| is_stuck.then(|| "tasks are waiting, but no child process starts them".to_owned()))
}

/// The number of tasks that were started or discarded.
fn taken(consumer: &Consumer) -> u64 {
    let counters = &consumer.counters;
    counters.started.value() + counters.revoked.value() + counters.expired.value()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_fault_that_lasts_for_the_timeout_counts() {
        let check = PoolCheck::new(Duration::from_secs(60));
        let fault = Some("stopped");
        for (reason, is_live) in
            [(fault, true), (None, true), (fault, true), (fault, true), (fault, false), (None, true)]
        {
            check.note(reason.map(str::to_owned));
            assert_eq!(check.verdict().is_ok(), is_live);
            sleep(Duration::from_secs(40)).await;
        }
    }
}
