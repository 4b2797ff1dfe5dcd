//! How long mingle waits. On a slow broker everything takes longer, and asking more workers would only add to that.

use std::pin::pin;
use std::time::Duration;

use celeriac_broker::{ConnectionState, Error};
use tokio::time::{Instant, timeout};

use crate::shared::Consumer;

/// How long the other workers have to answer, as in Celery.
pub(super) const TIMEOUT: Duration = Duration::from_secs(1);
/// The same after the broker was unavailable. Tasks have waited long enough, and few were revoked in the meantime.
const TIMEOUT_AFTER_OUTAGE: Duration = Duration::from_millis(200);
/// How long a broker that takes messages may need to confirm one at the start.
const SLOW_CONFIRMATION: Duration = Duration::from_secs(10);

/// Why a worker mingles.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Occasion {
    Start,
    Reconnect,
    /// A reconnect after the broker was unavailable.
    Outage,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Timeouts {
    pub(super) occasion: Occasion,
    /// How long the broker has taken to open the queue for the answers, which needs a few round trips.
    pub(super) lag: Duration,
}

impl Timeouts {
    pub(super) fn stretch(self, time: Duration) -> Duration {
        time + self.lag
    }

    /// The time for the first answer.
    pub(super) fn for_answer(self) -> Duration {
        self.stretch(if self.occasion == Occasion::Outage { TIMEOUT_AFTER_OUTAGE } else { TIMEOUT })
    }

    /// Waits for a limited time until the broker confirms a message. A broker that blocks publishers for lack of memory
    /// must not keep the worker from consuming.
    pub(super) async fn confirmation<T>(
        self,
        consumer: &Consumer,
        publishing: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let (mut publishing, begun) = (pin!(publishing), Instant::now());
        loop {
            if let Ok(published) = timeout(self.stretch(TIMEOUT), &mut publishing).await {
                return published;
            }
            // After a reconnect, the publishing connection may be dead without knowing it.
            let is_merely_slow = self.occasion == Occasion::Start
                && consumer.producer.control_publisher().state() == ConnectionState::Open;
            if !is_merely_slow || begun.elapsed() >= self.stretch(SLOW_CONFIRMATION) {
                return Err(Error::NotAccepted(format!("no confirmation in {:.0?}", begun.elapsed())));
            }
        }
    }
}
