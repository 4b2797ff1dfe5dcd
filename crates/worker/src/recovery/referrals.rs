//! Takes over the verdicts that a judge cannot carry out, because it lacks the task's result store or errbacks. The
//! judge *refers* such a *case*, the lost task with its evidence, to a second queue, which all workers poll.
//!
//! Services whose apps have one name share a log. Each worker takes its own cases, and the rest return to the queue.

use std::time::Duration;

use celeriac_broker::backoff::random;
use celeriac_broker::{Error, Event, Prefetch, Settlement, Subscription};
use tokio::time::{Instant, sleep_until, timeout};

use super::other_runs::Searches;
use super::verdict::{Outcome, carry_out};
use crate::base::shutdown::Shutdown;
use crate::shared::Consumer;
use crate::shared::recovery_log::RecoveryLog;
use crate::shared::recovery_log::entry::Entry;

/// The time between two looks at that queue while no worker is lost.
const IDLE_PAUSE: Duration = Duration::from_secs(180);
/// How long a delivery may take before it is presumed to be with another worker.
const STEP: Duration = Duration::from_secs(2);
/// The time that a judge may need to refer a case, after it can know that the worker is dead.
const MARGIN: Duration = Duration::from_secs(20);
/// The most cases of one look.
const MAX_CASES: u16 = 1000;

/// Looks at the start, when the verdicts on a lost worker are due, and seldom otherwise. Never returns.
pub(crate) async fn take_referrals(consumer: &Consumer, log: &RecoveryLog) -> ! {
    let mut losses = log.loss.subscribe();
    loop {
        consumer.lifecycle.consuming().await;
        let looked = Instant::now();
        if !log.is_denied()
            && let Err(error) = look(consumer, log).await
        {
            tracing::debug!("cannot read {}: {error}", log.settings.referrals());
        }
        // All workers hear of a loss at once.
        let spread = STEP.mul_f64(random());
        loop {
            // The judge decides at once if it sees that the process is gone, and otherwise after `celeriac_lost_after`.
            let if_gone = losses.borrow_and_update().map(|lost| lost + MARGIN);
            let if_silent = if_gone.map(|at| at + log.settings.lost_after.unwrap_or_default());
            let times = [if_gone, if_silent].into_iter().flatten().filter(|at| *at > looked);
            tokio::select! {
                () = sleep_until(times.fold(looked + IDLE_PAUSE, Instant::min) + spread) => break,
                _ = losses.changed() => {}
            }
        }
    }
}

async fn look(consumer: &Consumer, log: &RecoveryLog) -> Result<(), Error> {
    let queue = log.settings.referrals();
    let count = log.load(&queue).await?.messages.min(MAX_CASES.into());
    if count == 0 {
        return Ok(());
    }
    // A shutdown waits for this lock, so that running verdicts can finish.
    let _judging = log.judging.read().await;
    let (session, mut inbox) = log.broker.current()?.open_session(Prefetch::Session(MAX_CASES)).await?;
    session.subscribe(&Subscription::new(&queue)).await?;
    let (mut cases, mut searches) = (Vec::new(), Searches::default());
    for _ in 0..count {
        let Ok(Some(Event::Delivery(delivery))) = timeout(STEP, inbox.recv()).await else { break };
        match log.read(&delivery.message).await {
            Ok(Entry::Case(case)) => cases.push((delivery.tag, case)),
            other => {
                let reason = other.err().unwrap_or_else(|| "it is no case".to_owned());
                tracing::error!("Ignoring a message in {queue}: {reason}");
                session.settle(&[Settlement::Ack(delivery.tag)]).await?;
            }
        }
    }
    for (done, (tag, case)) in cases.iter().enumerate() {
        if consumer.shutdown.current() != Shutdown::No {
            break;
        }
        // A task must not fail while another call has its id. One search for such calls covers all remaining cases.
        let search =
            searches.of(consumer, log, &case.task, cases.iter().skip(done).map(|(_, case)| &case.task));
        if carry_out(consumer, log, case, &search, /* may_postpone */ true).await == Outcome::Closed {
            session.settle(&[Settlement::Ack(*tag)]).await?;
        }
    }
    session.close().await;
    Ok(())
}
