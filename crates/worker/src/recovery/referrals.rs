//! Looks for the cases that a judge has referred to others, because it lacks their result store or their errbacks.
//!
//! Services whose apps have one name share a log. Each worker takes its own cases, and the rest return to the queue.

use std::convert::Infallible;
use std::time::Duration;

use celeriac_broker::{Error, Event, Prefetch, Settlement, Subscription};
use tokio::time::{Instant, sleep, timeout};

use super::verdict::{Outcome, carry_out};
use crate::base::lock::lock;
use crate::base::shutdown::Shutdown;
use crate::shared::Consumer;
use crate::shared::recovery_log::RecoveryLog;
use crate::shared::recovery_log::entry::Entry;

/// The time between two looks while no worker is lost.
const IDLE_PAUSE: Duration = Duration::from_secs(180);
/// How often the time is checked, and how long a delivery may take before it is presumed to be with another worker.
const STEP: Duration = Duration::from_secs(2);
/// What a judge may take beyond the silence that it waits for.
const MARGIN: Duration = Duration::from_secs(5);
/// The most cases of one look.
const MAX_CASES: u16 = 1000;

/// Looks at the start, when the verdicts on a lost worker are due, and seldom otherwise. Never returns.
pub(crate) async fn take_referrals(consumer: &Consumer, log: &RecoveryLog) -> Infallible {
    let mut looked = None;
    loop {
        sleep(STEP).await;
        let (now, if_gone) = (Instant::now(), *lock(&log.alert_until) + MARGIN);
        let if_silent = if_gone + log.settings.lost_after.unwrap_or_default();
        let is_due = looked.is_none_or(|last: Instant| {
            [if_gone, if_silent, last + IDLE_PAUSE].iter().any(|at| (last..now).contains(at))
        });
        if is_due && consumer.lifecycle.state().consumes() && !log.is_denied() {
            looked = Some(now);
            if let Err(error) = look(consumer, log).await {
                tracing::debug!("cannot read {}: {error}", log.settings.referrals());
            }
        }
    }
}

async fn look(consumer: &Consumer, log: &RecoveryLog) -> Result<(), Error> {
    let (connection, queue) = (log.broker.current()?, log.settings.referrals());
    if log.must_declare() {
        connection.declare(&log.topology(&queue)).await?;
    }
    let count = match connection.queue_len(&queue).await {
        Ok(0) | Err(Error::NotFound(_)) => return Ok(()),
        count => count?,
    };
    let _judging = log.judging.read().await;
    let (session, mut inbox) = connection.open_session(Prefetch::Session(MAX_CASES)).await?;
    session.subscribe(&Subscription::new(&queue)).await?;
    for _ in (0..count).take_while(|_| consumer.shutdown.current() == Shutdown::No) {
        let Ok(Some(Event::Delivery(delivery))) = timeout(STEP, inbox.recv()).await else { break };
        let outcome = match log.read(&delivery.message).await {
            Ok(Entry::Case(case)) => carry_out(consumer, log, &case, true).await,
            other => {
                tracing::error!(
                    "Ignoring a message in {queue}: {}",
                    other.err().as_deref().unwrap_or("it is no case")
                );
                Outcome::Closed
            }
        };
        if outcome == Outcome::Closed {
            session.settle(&[Settlement::Ack(delivery.tag)]).await?;
        }
    }
    session.close().await;
    Ok(())
}
